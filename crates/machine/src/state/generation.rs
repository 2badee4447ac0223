//! Which history of the cluster's data a machine has.
//!
//! `recover` and `restore` leave other machines behind that still have the cluster's keys and an earlier history, and
//! could form a quorum of their own. Both commands therefore start a new generation. Machines compare generations when
//! they meet, and one that is superseded stops for good. So does one that runs a store of its own from an old copy of its
//! disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{Ipv4Addr, SocketAddrV4},
    path::PathBuf,
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use trireme_pki::{CaName, Identity, Pki};
use trireme_proto::trireme::agent::v1 as proto;

use super::{StateDir, read_json, write_json, write_private};

/// One history of a cluster's data. The default is that of a cluster that was never recovered or restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// Only generations of the same lineage are compared. A copy of a cluster has its own.
    lineage: String,
    number: u64,
    /// Orders generations with the same number.
    id: u64,
    /// The command that started it.
    origin: String,
}

/// The contents of `generation.json`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct History {
    /// The machine's generation.
    pub generation: Generation,
    /// The API servers of earlier generations, whose machines have to be told of this one.
    pub former_servers: BTreeSet<SocketAddrV4>,
    /// The operator's certificate and key when each generation began, by the store's CA at that time, all in PEM. The
    /// machines that were left behind accept nothing else after the keys were rotated.
    pub former_credentials: BTreeMap<String, [String; 2]>,
}

/// A machine with a later history, which this one has met.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Successor {
    /// Its generation.
    pub generation: Generation,
    /// Its address.
    pub address: Ipv4Addr,
    /// Whether the generation is the same, and this machine's disk was rolled back.
    #[serde(default)]
    is_same_generation: bool,
}

impl Generation {
    /// A generation that supersedes this one. The number follows the clock, so that it also supersedes those that were
    /// started since a backup was taken, and so the operator's last command wins.
    #[must_use]
    pub fn next(&self, command: &str, now: Timestamp) -> Self {
        Self {
            lineage: self.lineage.clone(),
            number: self.number.saturating_add(1).max(now.as_millisecond().try_into().unwrap_or_default()),
            id: rand::random(),
            origin: format!("{command} at {now:.0}"),
        }
    }

    /// The first generation of a separate cluster, which supersedes no other.
    pub fn of_copy(command: &str, now: Timestamp) -> Self {
        Self { lineage: format!("{:016x}", rand::random::<u64>()), ..Self::default().next(command, now) }
    }

    /// Whether machines of the `other` generation must stop.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.is_related_to(other) && (self.number, self.id) > (other.number, other.id)
    }

    /// Whether both belong to one cluster, and not to a cluster and its copy.
    pub fn is_related_to(&self, other: &Self) -> bool {
        self.lineage == other.lineage
    }
}

impl From<proto::Generation> for Generation {
    fn from(proto::Generation { lineage, number, id, origin, .. }: proto::Generation) -> Self {
        Self { lineage, number, id, origin }
    }
}

impl From<Generation> for proto::Generation {
    fn from(generation: Generation) -> Self {
        Self { lineage: generation.lineage, number: generation.number, id: generation.id, origin: generation.origin }
    }
}

impl Successor {
    /// The machine at `address`, which has superseded one of the `own` generation.
    pub fn new(generation: Generation, address: Ipv4Addr, own: &Generation) -> Self {
        Self { is_same_generation: generation == *own, generation, address }
    }

    /// Says why this machine has stopped, and what its operator can do.
    pub fn explain(&self) -> String {
        let Self { generation: Generation { origin, .. }, address, is_same_generation } = self;
        let reason = match is_same_generation {
            true => format!(
                "this machine's disk is an old copy from before the control plane's machines changed, so it ran a cluster \
                 of its own; {address} has the later data"
            ),
            false => format!(
                "this machine belongs to an earlier generation of the cluster, which {origin} has replaced; {address} runs \
                 the new one"
            ),
        };
        format!(
            "{reason}. This machine's data is unchanged, and `trireme backup FILE --allow-stale` saves it. To make it part \
             of the other cluster, move its state directory aside and join again. To go back to its data instead, run \
             `trireme down` on the other cluster's machines, and then `trireme recover --yes` here"
        )
    }
}

impl StateDir {
    /// The machine's generation, and the machines that it left behind.
    pub fn history(&self) -> anyhow::Result<History> {
        Ok(read_json(&self.root.join("generation.json"))?.unwrap_or_default())
    }

    /// Replaces the machine's history.
    pub fn write_history(&self, history: &History) -> anyhow::Result<()> {
        write_private(&self.root.join("generation.json"), &serde_json::to_vec_pretty(history)?)
    }

    /// Starts a generation, and adds to the machines that have to be told of it.
    pub fn enter_generation(
        &self,
        generation: Generation,
        left_behind: impl IntoIterator<Item = SocketAddrV4>,
    ) -> anyhow::Result<()> {
        let mut history = History { generation, ..self.history()? };
        history.former_servers.extend(left_behind);
        let pki = Pki::open(&self.pki_dir())?;
        let operator = pki.issue(&Identity::operator())?;
        let credentials = [fs::read_to_string(operator.cert)?, fs::read_to_string(operator.key)?];
        history.former_credentials.insert(fs::read_to_string(pki.ca_file(CaName::Store))?, credentials);
        self.write_history(&history)
    }

    /// The machine that has superseded this one, unless this one has started a newer generation since.
    pub fn successor(&self) -> anyhow::Result<Option<Successor>> {
        let own = self.history()?.generation;
        let successor = read_json::<Successor>(&self.successor_file())?;
        Ok(successor.filter(|met| met.generation.supersedes(&own) || met.generation == own))
    }

    /// Records that the machine at `address`, which has this generation, supersedes this one.
    pub fn record_successor(&self, generation: Generation, address: Ipv4Addr) -> anyhow::Result<()> {
        write_json(&self.successor_file(), &Successor::new(generation, address, &self.history()?.generation))
    }

    /// A file of its own, so that the agent never overwrites a generation that `recover` has just started.
    fn successor_file(&self) -> PathBuf {
        self.root.join("successor.json")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn the_last_command_wins_and_exactly_one_of_two_generations_survives() {
        let original = Generation::default();
        let recovered_twice = original.next("recover", at(10)).next("recover", at(20));
        let restored_later = original.next("restore", at(30));
        assert!(restored_later.supersedes(&recovered_twice) && recovered_twice.supersedes(&original));
        assert!(restored_later.next("recover", at(-5)).supersedes(&restored_later), "the clock is behind");
        let [a, b] = [(); 2].map(|()| original.next("recover", at(10)));
        assert!(a.supersedes(&b) != b.supersedes(&a) && !a.supersedes(&a));
    }

    #[test]
    fn a_copy_and_its_original_leave_each_other_alone() {
        let original = Generation::default();
        let copy = Generation::of_copy("restore", at(10));
        assert!(!copy.supersedes(&original) && !copy.next("recover", at(20)).supersedes(&original));
        assert!(!original.next("recover", at(30)).supersedes(&copy));
    }

    #[test]
    fn a_machine_stays_superseded_until_it_starts_a_newer_generation() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let newer = Generation::default().next("`trireme recover` on b", at(10));
        state.record_successor(newer.clone(), [192, 0, 2, 2].into()).unwrap();
        let explanation = state.successor().unwrap().unwrap().explain();
        assert!(explanation.contains("`trireme recover` on b at 1970-01-01T00:00:10Z has replaced; 192.0.2.2"));
        let own = newer.next("recover", at(0));
        state.enter_generation(own.clone(), []).unwrap();
        assert_eq!(state.successor().unwrap(), None);

        state.record_successor(own.clone(), [192, 0, 2, 2].into()).unwrap();
        assert!(state.successor().unwrap().unwrap().explain().contains("disk is an old copy"));
        state.enter_generation(own.next("recover", at(0)), []).unwrap();
        assert_eq!(state.successor().unwrap(), None);
    }
}
