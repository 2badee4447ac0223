//! Waits for a condition, with a deadline.

use std::time::{Duration, Instant};

use anyhow::bail;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

/// The timeout for waits whose duration a test does not measure. It is generous, to allow for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The bounds of the pause between two checks.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(3);
/// The polling interval for cheap checks.
const SHORT_INTERVAL: Duration = Duration::from_millis(10);

/// Polls `check` until it succeeds, for at most `timeout`. An `Err` from `check` explains why it has not succeeded yet.
///
/// The pause after a check grows with its cost, so that waiting takes about a tenth of a core at most.
///
/// # Errors
/// The last error, once the deadline has passed.
pub fn until<T>(
    description: &str,
    timeout: Duration,
    mut check: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        let (started, cpu_before) = (Instant::now(), cpu_time());
        match check() {
            Ok(found) => return Ok(found),
            Err(reason) if Instant::now() >= deadline => {
                bail!("{description}: not within {} s: {reason:#}", timeout.as_secs_f64())
            }
            Err(_) => {
                let pause = pause_after(cpu_time().saturating_sub(cpu_before), started.elapsed());
                std::thread::sleep(pause.min(deadline.saturating_duration_since(Instant::now())));
            }
        }
    }
}

/// Elapsed time counts for less than CPU time: it covers the work of a server, but a check may also just be blocked.
fn pause_after(cpu: Duration, elapsed: Duration) -> Duration {
    (cpu * 9).max(elapsed).clamp(MIN_PAUSE, MAX_PAUSE)
}

/// The CPU time of this thread and of all child processes that have exited.
fn cpu_time() -> Duration {
    let usages = [UsageWho::RUSAGE_THREAD, UsageWho::RUSAGE_CHILDREN].into_iter().flat_map(getrusage);
    let times = usages.map(|usage| usage.user_time() + usage.system_time());
    times.map(|time| Duration::from_micros(time.num_microseconds().unsigned_abs())).sum()
}

/// Polls `check` asynchronously until it returns a value, for at most `timeout`.
///
/// # Errors
/// The deadline has passed.
pub async fn until_some<T, F>(description: &str, timeout: Duration, mut check: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(found) = check().await {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            bail!("{description}: not within {} s", timeout.as_secs_f64());
        }
        tokio::time::sleep(SHORT_INTERVAL).await;
    }
}

/// Polls a condition asynchronously until it holds, for at most [`TIMEOUT`].
///
/// # Errors
/// The deadline has passed.
pub async fn until_true(description: &str, mut condition: impl FnMut() -> bool) -> anyhow::Result<()> {
    until_some(description, TIMEOUT, || std::future::ready(condition().then_some(()))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_value_or_the_last_error() {
        let mut attempts = 0;
        let found = until("three", TIMEOUT, || {
            attempts += 1;
            if attempts == 3 { Ok(attempts) } else { bail!("only {attempts}") }
        });
        assert_eq!(found.ok(), Some(3));
        let never = until::<()>("never", Duration::ZERO, || bail!("it is not")).map_err(|error| error.to_string());
        assert_eq!(never, Err("never: not within 0 s: it is not".to_owned()));
    }

    #[test]
    fn the_pause_grows_with_the_cost_of_a_check() {
        let pause = |cpu, elapsed| pause_after(Duration::from_millis(cpu), Duration::from_millis(elapsed)).as_millis();
        assert_eq!([pause(1, 2), pause(80, 100), pause(1, 400), pause(1000, 1000)], [50, 720, 400, 3000]);
    }

    #[test]
    fn the_cost_includes_child_processes() {
        let before = cpu_time();
        // The limit ends the loop after a second of CPU time.
        std::process::Command::new("sh").args(["-c", "ulimit -t 1; while :; do :; done"]).status().unwrap();
        assert!(cpu_time() > before + Duration::from_millis(500));
    }

    #[tokio::test]
    async fn polls_asynchronously() {
        let mut attempts = 0;
        let wait = until_true("three", || {
            attempts += 1;
            attempts == 3
        });
        assert!(wait.await.is_ok());
        let never = until_some::<(), _>("never", Duration::ZERO, || async { None }).await;
        assert_eq!(never.map_err(|error| error.to_string()), Err("never: not within 0 s".to_owned()));
    }
}
