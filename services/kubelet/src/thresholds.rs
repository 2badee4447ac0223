//! Eviction signals and thresholds, written as in `--eviction-hard=nodefs.available<10%,memory.available<100Mi`.

use crate::error::{Error, Result};
use std::collections::BTreeMap;
use std::fmt;
use trireme_machinery::quantity::{Format, Quantity};

/// Accepted for compatibility. As upstream, the thresholds of the filesystem that holds the containers apply instead.
const CONTAINER_FS: [&str; 2] = ["containerfs.available", "containerfs.inodesFree"];

/// Something that a node can run out of. If several are low, they are reclaimed in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Signal {
    Memory,
    /// The memory left in the cgroup of all Pods.
    AllocatableMemory,
    NodeFsBytes,
    NodeFsInodes,
    ImageFsBytes,
    ImageFsInodes,
    Pids,
}

impl Signal {
    const ALL: [Self; 7] = [
        Self::Memory,
        Self::AllocatableMemory,
        Self::NodeFsBytes,
        Self::NodeFsInodes,
        Self::ImageFsBytes,
        Self::ImageFsInodes,
        Self::Pids,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory.available",
            Self::AllocatableMemory => "allocatableMemory.available",
            Self::NodeFsBytes => "nodefs.available",
            Self::NodeFsInodes => "nodefs.inodesFree",
            Self::ImageFsBytes => "imagefs.available",
            Self::ImageFsInodes => "imagefs.inodesFree",
            Self::Pids => "pid.available",
        }
    }

    /// Parses a key of the configuration field `field`. Returns `None` for the `containerfs` signals.
    pub(crate) fn parse(field: &str, name: &str) -> Result<Option<Self>> {
        let signal = Self::ALL.into_iter().find(|signal| signal.name() == name);
        if signal.is_none() && !CONTAINER_FS.contains(&name) {
            return Err(Error::Config(format!("{field}: unsupported eviction signal {name}")));
        }
        Ok(signal)
    }

    pub(crate) fn resource(self) -> Resource {
        match self {
            Self::Memory | Self::AllocatableMemory => Resource::Memory,
            Self::NodeFsBytes | Self::ImageFsBytes => Resource::Storage,
            Self::NodeFsInodes | Self::ImageFsInodes => Resource::Inodes,
            Self::Pids => Resource::Pids,
        }
    }
}

/// What a signal measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    Memory,
    Storage,
    Inodes,
    Pids,
}

impl Resource {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Storage => "ephemeral-storage",
            Self::Inodes => "inodes",
            Self::Pids => "pids",
        }
    }

    /// An amount of this resource, as messages show it.
    pub(crate) fn quantity(self, amount: u64) -> Quantity {
        let format = if matches!(self, Self::Memory | Self::Storage) { Format::BinarySi } else { Format::DecimalSi };
        Quantity::from_value(i64::try_from(amount).unwrap_or(i64::MAX), format)
    }
}

/// An absolute amount, or a share of the capacity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Amount {
    Absolute(Quantity),
    PartsPerMillion(u64),
}

impl Amount {
    const MILLION: u64 = 1_000_000;

    fn parse(text: &str) -> Option<Self> {
        let Some(percent) = text.strip_suffix('%') else {
            return Quantity::parse(text).ok().filter(|quantity| !quantity.is_negative()).map(Self::Absolute);
        };
        let percent: f64 = percent.parse().ok().filter(|percent| (0.0..=100.0).contains(percent))?;
        Some(Self::PartsPerMillion((percent * 10_000.0).round() as u64))
    }

    pub(crate) fn resolve(&self, capacity: u64) -> u64 {
        match self {
            Self::Absolute(quantity) => quantity.value().unsigned_abs(),
            Self::PartsPerMillion(parts) => {
                let share = u128::from(capacity) * u128::from(*parts) / u128::from(Self::MILLION);
                u64::try_from(share).unwrap_or(capacity)
            }
        }
    }

    /// As upstream, both 0% and 100% turn a threshold off.
    fn is_disabled(&self) -> bool {
        matches!(self, Self::PartsPerMillion(0 | Self::MILLION))
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absolute(quantity) => write!(f, "{quantity}"),
            Self::PartsPerMillion(parts) => write!(f, "{}%", *parts as f64 / 10_000.0),
        }
    }
}

/// Threshold amounts, by signal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Thresholds(BTreeMap<Signal, Amount>);

/// Upstream's hard thresholds on Linux.
impl Default for Thresholds {
    fn default() -> Self {
        let percent = |percent: u64| Amount::PartsPerMillion(percent * 10_000);
        Self(BTreeMap::from([
            (Signal::Memory, Amount::Absolute(Resource::Memory.quantity(100 << 20))),
            (Signal::NodeFsBytes, percent(10)),
            (Signal::NodeFsInodes, percent(5)),
            (Signal::ImageFsBytes, percent(15)),
            (Signal::ImageFsInodes, percent(5)),
        ]))
    }
}

impl Thresholds {
    /// Parses the configuration field `field`, without any defaults.
    pub(crate) fn from_field(field: &str, amounts: &BTreeMap<String, String>) -> Result<Self> {
        let mut parsed = BTreeMap::new();
        for (name, text) in amounts {
            let signal = Signal::parse(field, name)?;
            let amount = Amount::parse(text).ok_or_else(|| {
                Error::Config(format!("{field}: {name}: \"{text}\" must be a positive quantity or a percentage"))
            })?;
            parsed.extend(signal.map(|signal| (signal, amount)));
        }
        Ok(Self(parsed))
    }

    pub(crate) fn without_disk(mut self) -> Self {
        self.0.retain(|signal, _| !matches!(signal.resource(), Resource::Storage | Resource::Inodes));
        self
    }

    pub(crate) fn overridden_by(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    pub(crate) fn get(&self, signal: Signal) -> Option<&Amount> {
        self.0.get(&signal)
    }

    pub(crate) fn enabled(&self) -> impl Iterator<Item = (Signal, &Amount)> {
        self.0.iter().filter(|(_, amount)| !amount.is_disabled()).map(|(signal, amount)| (*signal, amount))
    }

    /// The resources and amounts that hard thresholds subtract from the node's allocatable resources.
    pub(crate) fn reserved(&self) -> impl Iterator<Item = (String, String)> {
        let reserving = self.enabled().filter(|(signal, _)| matches!(signal, Signal::Memory | Signal::NodeFsBytes));
        reserving.map(|(signal, amount)| (signal.resource().name().to_owned(), amount.to_string()))
    }
}

/// Splits the value of a flag such as `a<1,b<2` or `a=1,b=2`.
pub(crate) fn split_pairs(flag: &str, text: &str, separator: char) -> Result<BTreeMap<String, String>> {
    let split = |pair: &str| match pair.split_once(separator) {
        Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
        None => Err(Error::Config(format!("{flag}: \"{pair}\" must have the form NAME{separator}VALUE"))),
    };
    text.split(',').filter(|pair| !pair.is_empty()).map(split).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Thresholds> {
        Thresholds::from_field("evictionHard", &split_pairs("--eviction-hard", text, '<')?)
    }

    fn is_crossed(thresholds: &Thresholds, name: &str, available: u64, capacity: u64) -> bool {
        thresholds.enabled().any(|(signal, amount)| signal.name() == name && available < amount.resolve(capacity))
    }

    #[test]
    fn defaults_match_upstream() {
        let defaults = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,\
                        imagefs.available<15%,imagefs.inodesFree<5%";
        assert_eq!(Thresholds::default(), parse(defaults).unwrap());
        let reserved: Vec<_> = Thresholds::default().reserved().collect();
        assert_eq!(reserved, [("memory".into(), "100Mi".into()), ("ephemeral-storage".into(), "10%".into())]);
    }

    #[test]
    fn a_threshold_is_a_quantity_or_a_percentage() {
        let thresholds = parse("pid.available<7.5%,memory.available<1Gi").unwrap();
        assert!(
            is_crossed(&thresholds, "pid.available", 74, 1000) && !is_crossed(&thresholds, "pid.available", 75, 1000)
        );
        assert!(is_crossed(&thresholds, "memory.available", (1 << 30) - 1, 1 << 40));
        assert!(!is_crossed(&thresholds, "nodefs.available", 0, 100), "one threshold replaces all defaults");
        for bad in ["nodefs.available", "nodefs<1", "memory.available<x", "nodefs.available<101%", "pid.available<-1"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn zero_and_a_hundred_percent_disable_a_threshold() {
        let thresholds = parse("nodefs.available<0%,memory.available<100%").unwrap();
        assert_eq!((thresholds.enabled().count(), thresholds.reserved().count()), (0, 0));
    }
}
