//! Measures the machine's capacity and finds its addresses.

use crate::capacity::{Allocatable, Machine};
use crate::cgroup::{Driver, memory_limit};
use crate::config::Config;
use crate::error::{Error, Result};
use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use trireme_machinery::quantity::Quantity;

/// Measures the machine, and subtracts the reserved resources.
pub(crate) fn discover(config: &Config) -> Result<Machine> {
    let total = meminfo("MemTotal")?;
    let cgroup_root = config.cgroup_driver.unwrap_or(Driver::Cgroupfs).actual_path(Path::new(&config.cgroup_root));
    let memory = memory_limit(&cgroup_root.to_string_lossy()).map_or(total, |limit| limit.min(total));
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let milli_cpu = i64::try_from(cpus).unwrap_or(1) * 1000;
    let storage = nix::sys::statvfs::statvfs(&config.root_dir)
        .map(|stat| i64::try_from(stat.blocks() * stat.fragment_size()).unwrap_or(i64::MAX))
        .map_err(|errno| Error::io("measure", &config.root_dir, errno.into()))?;
    let mut reserved: BTreeMap<&str, i64> = BTreeMap::new();
    for (name, amount) in &config.reserved {
        let total = match name.as_str() {
            "memory" => Some(memory),
            "ephemeral-storage" => Some(storage),
            _ => None,
        };
        let amount = parse_amount(amount, total, name == "cpu")
            .ok_or_else(|| Error::Config(format!("reserved {name}: \"{amount}\" is not a quantity")))?;
        *reserved.entry(name.as_str()).or_default() += amount;
    }
    let unreserved = |name: &str, total: i64| (total - reserved.get(name).copied().unwrap_or_default()).max(0);
    let allocatable = Allocatable {
        milli_cpu: unreserved("cpu", milli_cpu),
        memory: unreserved("memory", memory),
        storage: unreserved("ephemeral-storage", storage),
        pods: config
            .pods_per_core
            .map_or(config.max_pods, |pods| config.max_pods.min(pods.saturating_mul(milli_cpu / 1000))),
    };
    Ok(Machine { ips: addresses(config)?, milli_cpu, memory, storage, allocatable })
}

/// Reserves what the machine has beyond `--allocatable`.
pub(crate) fn reserve_surplus(config: &mut Config) -> Result<()> {
    for (resource, limit) in config.allocatable.clone() {
        let (is_cpu, offered) = (resource == "cpu", discover(config)?.allocatable);
        let amount = |quantity: &Quantity| if is_cpu { quantity.milli_value() } else { quantity.value() };
        let text = |amount: i64| format!("{amount}{}", if is_cpu { "m" } else { "" });
        let surplus = (if is_cpu { offered.milli_cpu } else { offered.memory } - amount(&limit)).max(0);
        config.reserved.push((resource.clone(), text(surplus)));
        let reserved = config.cgroups.reserved.entry(resource).or_default();
        *reserved =
            Quantity::parse(&text(amount(reserved) + surplus)).map_err(|error| Error::Config(error.to_string()))?;
    }
    Ok(())
}

/// Parses a quantity, or a percentage of `total` if the resource has one.
fn parse_amount(text: &str, total: Option<i64>, milli: bool) -> Option<i64> {
    if let Some(percent) = text.strip_suffix('%') {
        let percent: f64 = percent.parse().ok()?;
        return Some((total? as f64 * percent / 100.0) as i64);
    }
    let quantity = Quantity::parse(text).ok()?;
    Some(if milli { quantity.milli_value() } else { quantity.value() })
}

/// A line of /proc/meminfo, in bytes.
pub(crate) fn meminfo(name: &str) -> Result<i64> {
    let file = "/proc/meminfo";
    let text = std::fs::read_to_string(file).map_err(|error| Error::io("read", file, error))?;
    text.lines()
        .find_map(|line| {
            line.strip_prefix(name)?.strip_prefix(':')?.trim().strip_suffix("kB")?.trim().parse::<i64>().ok()
        })
        .map(|kib| kib * 1024)
        .ok_or_else(|| Error::Config(format!("{file} has no {name}")))
}

/// The node's addresses: `--node-ip`, else that of the default route, else the first that is not loopback.
fn addresses(config: &Config) -> Result<Vec<String>> {
    if let Some(specified) = &config.node_ip {
        return specified
            .split(',')
            .map(|text| match text.trim().parse::<IpAddr>() {
                Ok(ip) => Ok(ip.to_string()),
                Err(_) => Err(Error::Config(format!("--node-ip={text} is not an IP address"))),
            })
            .collect();
    }
    // Connecting a datagram socket sends nothing: it only selects the source address.
    let default_source = UdpSocket::bind("0.0.0.0:0")
        .and_then(|socket| socket.connect("203.0.113.1:9").and_then(|()| socket.local_addr()))
        .map(|address| address.ip());
    if let Ok(ip) = default_source
        && !ip.is_loopback()
        && !ip.is_unspecified()
    {
        return Ok(vec![ip.to_string()]);
    }
    let interfaces = nix::ifaddrs::getifaddrs().map_err(|errno| Error::Config(format!("no addresses: {errno}")))?;
    let found = interfaces
        .filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()))
        .find(|ip| !ip.is_loopback() && !ip.is_link_local());
    match found {
        Some(ip) => Ok(vec![ip.to_string()]),
        None => {
            tracing::warn!("the node has only a loopback address; set --node-ip");
            Ok(vec!["127.0.0.1".into()])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentage_needs_a_capacity() {
        assert_eq!(parse_amount("10%", Some(200), false), Some(20));
        assert_eq!(parse_amount("10%", None, true), None);
        assert_eq!(parse_amount("1500m", None, true), Some(1500));
        assert_eq!(parse_amount("1Ki", Some(5), false), Some(1024));
    }
}
