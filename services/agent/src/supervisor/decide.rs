//! Decides which processes to stop and start. No I/O.

use std::time::{Duration, Instant};

use trireme_machine::process::pid::Handle;
use trireme_service::backoff;

/// A process that ran this long is restarted at once.
const STABLE_AFTER: Duration = Duration::from_secs(10);
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// The state of a planned process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It is not running, and may start at this time.
    Waiting(Instant),
    /// It has been running as planned since this time.
    Running(Handle, Instant),
    /// It is running with other flags or another binary.
    Outdated(Handle),
    /// It got SIGTERM, and gets SIGKILL at this time.
    Stopping(Handle, Instant),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Start,
    Terminate(Handle),
    Kill(Handle),
}

impl State {
    pub(super) fn handle(self) -> Option<Handle> {
        match self {
            Self::Waiting(_) => None,
            Self::Running(handle, _) | Self::Outdated(handle) | Self::Stopping(handle, _) => Some(handle),
        }
    }

    pub(super) fn is_being_replaced(self) -> bool {
        matches!(self, Self::Outdated(_) | Self::Stopping(..))
    }
}

/// The action for each process, given its stop stage and state. Outdated processes stop stage by stage, and nothing
/// starts until all are gone, because they may hold each other's new ports.
pub(super) fn decide(processes: &[(u8, State)], now: Instant) -> Vec<Option<Action>> {
    let stopping = processes.iter().filter(|(_, state)| state.is_being_replaced()).map(|(stage, _)| *stage).min();
    let decide = |&(stage, state): &(u8, State)| match state {
        State::Waiting(until) if stopping.is_none() && now >= until => Some(Action::Start),
        State::Outdated(handle) if stopping == Some(stage) => Some(Action::Terminate(handle)),
        State::Stopping(handle, deadline) if now >= deadline => Some(Action::Kill(handle)),
        _ => None,
    };
    processes.iter().map(decide).collect()
}

/// Counts a failure after this time of running, and returns the delay before the next start.
pub(super) fn restart_delay(failures: &mut u32, ran_for: Duration) -> Duration {
    *failures = if ran_for >= STABLE_AFTER { 1 } else { failures.saturating_add(1) };
    failures.checked_sub(2).map_or(Duration::ZERO, |n| backoff::exponential(INITIAL_BACKOFF, MAX_BACKOFF, n))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANDLE: Handle = Handle { pid: 7, start: 1 };

    #[test]
    fn outdated_processes_stop_in_order_before_any_starts() {
        let now = Instant::now();
        let (later, outdated) = (now + Duration::from_secs(1), State::Outdated(HANDLE));
        let (terminate, start) = (Some(Action::Terminate(HANDLE)), Some(Action::Start));
        for (client, server, expected) in [
            (outdated, outdated, [terminate, None]),
            (State::Stopping(HANDLE, later), outdated, [None, None]),
            (State::Stopping(HANDLE, now), outdated, [Some(Action::Kill(HANDLE)), None]),
            (State::Waiting(now), outdated, [None, terminate]),
            (State::Waiting(now), State::Waiting(now), [start, start]),
            (State::Waiting(later), State::Running(HANDLE, now), [None, None]),
        ] {
            assert_eq!(decide(&[(0, client), (1, server)], now), expected, "{client:?} {server:?}");
        }
    }

    #[test]
    fn the_delay_grows_until_a_process_stays_up() {
        let mut failures = 0;
        let delays =
            [0, 0, 0, 0, 0, 0, 0, 0, 10, 0].map(|seconds| restart_delay(&mut failures, Duration::from_secs(seconds)));
        assert_eq!(delays.map(|delay| delay.as_millis()), [0, 500, 1000, 2000, 4000, 8000, 10_000, 10_000, 0, 500]);
    }
}
