//! The node pool of `--scale node=3`. Each container takes the first free name, and with it the address, certificate
//! and directory of that name. So a node is the same after a restart, whichever container it runs in.

use std::{net::Ipv4Addr, path::Path, str::FromStr};

use anyhow::bail;
use trireme_machine::state::lock::{self, Lock};

/// The allowed prefix lengths, for pools of 2 to 254 nodes.
const PREFIXES: std::ops::RangeInclusive<u8> = 24..=30;

/// A range of addresses: the first is that of `node-1`, and so on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodePool {
    network: Ipv4Addr,
    prefix: u8,
}

impl FromStr for NodePool {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let usage = || "expected a range of 2 to 254 addresses, such as 10.87.255.0/27".to_owned();
        let (network, prefix) = text.split_once('/').ok_or_else(usage)?;
        let (network, prefix): (Ipv4Addr, u8) =
            (network.parse().map_err(|_| usage())?, prefix.parse().map_err(|_| usage())?);
        let is_valid = PREFIXES.contains(&prefix) && u32::from(network) & (u32::MAX >> prefix) == 0;
        if is_valid { Ok(Self { network, prefix }) } else { Err(usage()) }
    }
}

impl NodePool {
    /// The name and address of every node in the pool.
    pub(crate) fn nodes(self) -> impl Iterator<Item = (String, Ipv4Addr)> {
        // The last address of a range is not used.
        (1..u32::MAX >> self.prefix).map(move |n| (format!("node-{n}"), Ipv4Addr::from(u32::from(self.network) + n)))
    }

    /// Acquires the first node that no running process holds. The caller owns the node's subdirectory of the shared
    /// `directory` for as long as it holds the lock.
    ///
    /// # Errors
    /// All nodes are taken, or the directory cannot be created.
    pub(crate) fn acquire(self, directory: &Path) -> anyhow::Result<(String, Ipv4Addr, Lock)> {
        for (name, address) in self.nodes() {
            trireme_machine::state::foreign::check_node_dir(&directory.join(&name))?;
            if let Some(lock) = lock::try_acquire(&directory.join(&name))? {
                return Ok((name, address, lock));
            }
        }
        bail!("all {} nodes of the pool are already running", self.nodes().count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_address_follows_from_its_number() {
        let pool: NodePool = "10.87.255.0/27".parse().unwrap();
        let nodes: Vec<_> = pool.nodes().collect();
        assert_eq!(nodes.len(), 30);
        assert_eq!(nodes[0], ("node-1".to_owned(), Ipv4Addr::new(10, 87, 255, 1)));
        assert_eq!(nodes[29], ("node-30".to_owned(), Ipv4Addr::new(10, 87, 255, 30)));
        for text in ["10.87.255.0", "10.87.255.0/31", "10.87.0.0/16", "10.87.255.1/27", "x/24", ""] {
            assert!(text.parse::<NodePool>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_new_node_takes_the_first_free_name() {
        let directory = tempfile::tempdir().unwrap();
        let pool: NodePool = "10.0.0.0/30".parse().unwrap();
        let take = || pool.acquire(directory.path());
        let (first, second) = (take().unwrap(), take().unwrap());
        assert_eq!((first.0.as_str(), second.0.as_str()), ("node-1", "node-2"));
        assert!(take().unwrap_err().to_string().contains("all 2 nodes"));
        drop(first);
        assert_eq!(take().unwrap().0, "node-1");
    }
}
