//! Measurements from `/proc`. Everything here blocks.

use super::model::{Interface, Network, Pids, Traffic};
use crate::cgroup::{Cpu, Memory, Usage};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use std::fs::read_to_string;
use std::os::unix::net::UnixStream;

/// Interfaces that cAdvisor leaves out, because their traffic is counted elsewhere.
const IGNORED_INTERFACES: [&str; 4] = ["lo", "veth", "docker", "nerdctl"];
const MILLIS_PER_TICK: i64 = 10;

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
    let boot = read_to_string("/proc/stat").ok()?.lines().find_map(|line| line.strip_prefix("btime ")?.parse().ok())?;
    let stat = read_to_string("/proc/1/stat").ok()?;
    let ticks: i64 = stat.rsplit_once(')')?.1.split_whitespace().nth(START_TIME_INDEX)?.parse().ok()?;
    Some(Timestamp::from_second(boot).ok()? + SignedDuration::from_millis(ticks * MILLIS_PER_TICK))
}

/// The process that listens on a Unix socket, unless it is in another PID namespace or init holds the socket for it.
pub(super) fn listener_of(endpoint: &str) -> Option<u32> {
    let stream = UnixStream::connect(endpoint.trim_start_matches("unix://")).ok()?;
    u32::try_from(getsockopt(&stream, PeerCredentials).ok()?.pid()).ok().filter(|pid| *pid > 1)
}

/// The CPU time and memory of one process, without its children.
pub(super) fn process(pid: u32) -> Option<Usage> {
    let stat = read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The fields after the command name begin with field 3.
    let field = |number: usize| stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    let status = read_to_string(format!("/proc/{pid}/status")).ok()?;
    let bytes = |name: &str| {
        let kibibytes = status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?;
        Some(kibibytes.parse::<u64>().ok()? << 10)
    };
    let resident = bytes("VmRSS:")?;
    Some(Usage {
        id: format!("process {pid}"),
        time: Timestamp::now(),
        cpu: Some(Cpu {
            total: (field(14)? + field(15)?) * MILLIS_PER_TICK.unsigned_abs() * 1_000_000,
            ..Cpu::default()
        }),
        memory: Some(Memory {
            working_set: resident,
            usage: Some(resident),
            rss: bytes("RssAnon:"),
            page_faults: field(10),
            major_page_faults: field(12),
            ..Memory::default()
        }),
        ..Usage::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_found_by_its_socket_and_measured() {
        let dir = tempfile::tempdir().unwrap();
        let _listener = std::os::unix::net::UnixListener::bind(dir.path().join("socket")).unwrap();
        let pid = listener_of(&format!("unix://{}/socket", dir.path().display())).unwrap();
        assert_eq!(pid, std::process::id());
        let memory = process(pid).unwrap().memory.unwrap();
        assert!(memory.rss.is_some_and(|anonymous| 0 < anonymous && anonymous < memory.working_set));
    }

    #[test]
    fn parses_net_dev_line() {
        let eth0 = parse_interface("  eth0: 100 2 3 4 0 0 0 0 200 6 7 8 0 0 0 0").unwrap();
        assert_eq!(eth0.receive, Traffic { bytes: 100, packets: 2, errors: 3, dropped: 4 });
        assert_eq!(eth0.transmit, Traffic { bytes: 200, packets: 6, errors: 7, dropped: 8 });
        assert_eq!(parse_interface("    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0"), None);
        assert_eq!(parse_interface("Inter-|   Receive    |  Transmit"), None);
    }
}
