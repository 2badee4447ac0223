//! Measurements from `/proc`. Everything here blocks.

use super::model::{Interface, Network, Pids, Traffic};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::fs::read_to_string;

/// Interfaces that cAdvisor leaves out, because their traffic is counted elsewhere.
const IGNORED_INTERFACES: [&str; 4] = ["lo", "veth", "docker", "nerdctl"];

/// The interfaces in the network namespace of a process.
pub(super) fn network(pid: u32) -> Option<Network> {
    let text = read_to_string(format!("/proc/{pid}/net/dev")).ok()?;
    Some(Network { time: Timestamp::now(), interfaces: text.lines().filter_map(parse_interface).collect() })
}

fn parse_interface(line: &str) -> Option<Interface> {
    let (name, counters) = line.trim_start().split_once(':')?;
    if IGNORED_INTERFACES.iter().any(|prefix| name.starts_with(prefix)) {
        return None;
    }
    let counters: Vec<u64> = counters.split_whitespace().map(str::parse).collect::<Result<_, _>>().ok()?;
    let traffic = |first: usize| match counters.get(first..first + 4)? {
        &[bytes, packets, errors, dropped] => Some(Traffic { bytes, packets, errors, dropped }),
        _ => None,
    };
    Some(Interface { name: name.to_owned(), receive: traffic(0)?, transmit: traffic(8)? })
}

/// The task count and limit of the whole machine.
pub(super) fn pids() -> Option<Pids> {
    let sysctl = |name| read_to_string(format!("/proc/sys/kernel/{name}")).ok()?.trim().parse::<u64>().ok();
    let limit = ["pid_max", "threads-max"].into_iter().filter_map(sysctl).min()?;
    let load = read_to_string("/proc/loadavg").ok()?;
    let (_runnable, existing) = load.split(' ').nth(3)?.split_once('/')?;
    Some(Pids { time: Timestamp::now(), used: existing.parse().ok()?, limit })
}

/// When process 1 started: the boot of a machine, or the start of the container that the node runs in.
pub(super) fn start_time() -> Option<Timestamp> {
    /// `starttime` is field 22, and the fields after the command name begin with field 3.
    const START_TIME_INDEX: usize = 22 - 3;
    const MILLIS_PER_TICK: i64 = 10;
    let boot = read_to_string("/proc/stat").ok()?.lines().find_map(|line| line.strip_prefix("btime ")?.parse().ok())?;
    let stat = read_to_string("/proc/1/stat").ok()?;
    let ticks: i64 = stat.rsplit_once(')')?.1.split_whitespace().nth(START_TIME_INDEX)?.parse().ok()?;
    Some(Timestamp::from_second(boot).ok()? + SignedDuration::from_millis(ticks * MILLIS_PER_TICK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_net_dev_line() {
        let eth0 = parse_interface("  eth0: 100 2 3 4 0 0 0 0 200 6 7 8 0 0 0 0").unwrap();
        assert_eq!(eth0.receive, Traffic { bytes: 100, packets: 2, errors: 3, dropped: 4 });
        assert_eq!(eth0.transmit, Traffic { bytes: 200, packets: 6, errors: 7, dropped: 8 });
        assert_eq!(parse_interface("    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0"), None);
        assert_eq!(parse_interface("Inter-|   Receive    |  Transmit"), None);
    }
}
