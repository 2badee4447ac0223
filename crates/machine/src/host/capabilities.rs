//! The capabilities of this process. Root in an ordinary container lacks most of them.

use std::fs;

use anyhow::Context as _;

/// The capabilities that a node needs, with their numbers in `linux/capability.h`.
const FOR_NODES: [(&str, u8); 2] = [("CAP_NET_ADMIN", 12), ("CAP_SYS_ADMIN", 21)];
const SYS_RESOURCE: u8 = 24;

/// The names of the capabilities that a node needs, and this process lacks.
pub fn lacking_for_nodes() -> anyhow::Result<Vec<&'static str>> {
    Ok(Set::effective()?.lacking_for_nodes())
}

pub(crate) fn has_sys_resource() -> bool {
    Set::effective().is_ok_and(|set| set.has(SYS_RESOURCE))
}

#[derive(Clone, Copy)]
struct Set(u64);

impl Set {
    fn effective() -> anyhow::Result<Self> {
        Self::parse(&fs::read_to_string("/proc/self/status").context("/proc/self/status")?)
    }

    fn parse(status: &str) -> anyhow::Result<Self> {
        let set = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
        Ok(Self(u64::from_str_radix(set.context("the process status lists no capabilities")?.trim(), 16)?))
    }

    fn has(self, number: u8) -> bool {
        self.0 & (1 << number) != 0
    }

    fn lacking_for_nodes(self) -> Vec<&'static str> {
        FOR_NODES.into_iter().filter(|(_, number)| !self.has(*number)).map(|(name, _)| name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_default_capabilities_are_not_enough_for_a_node() {
        let default = Set::parse("CapBnd:\t000001ffffffffff\nCapEff:\t00000000a80425fb\n").unwrap();
        assert_eq!(default.lacking_for_nodes(), ["CAP_NET_ADMIN", "CAP_SYS_ADMIN"]);

        let privileged = Set::parse("CapEff:\t000001ffffffffff\n").unwrap();
        assert!(privileged.lacking_for_nodes().is_empty());
    }
}
