//! The machines of a control plane that has several, as its store knows them, and which failures it tolerates.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddrV4},
};

use futures::future::join_all;
use serde::Serialize;
use tokio::time::timeout;
use trireme_cluster::Member;
use trireme_machine::{
    process::probe::{self, CHECK_TIMEOUT},
    state::StateDir,
};

use super::{
    registry::{self, Registry},
    store::{Store, address_of},
    survey::{self, Own, REJOIN},
    tolerance::{Machine, StoreRole, Tolerance, even_count_warning},
};
use crate::admin::AdminClient;

/// The state of the control plane, as one of its machines sees it.
#[derive(Serialize)]
pub struct ControlPlane {
    /// The machines, by name.
    pub machines: Vec<Machine>,
    /// The further losses that it survives.
    pub tolerates: Tolerance,
    /// Why this machine cannot take part, which explains every other problem.
    #[serde(skip)]
    pub exclusion: Option<String>,
}

impl ControlPlane {
    /// A control plane of these machines.
    pub fn new(mut machines: Vec<Machine>) -> Self {
        machines.sort_by(|a, b| a.name.cmp(&b.name));
        Self { tolerates: Tolerance::of(&machines), machines, exclusion: None }
    }

    /// Contacts every machine.
    pub async fn inspect(state: &StateDir, own: &Member) -> anyhow::Result<Self> {
        let api = AdminClient::open(state)?;
        let store = Store::of_machine(state, Ipv4Addr::LOCALHOST)?;
        let (registry, members) =
            tokio::join!(timeout(CHECK_TIMEOUT, registry::read(&api)), timeout(CHECK_TIMEOUT, store.known_members()));
        let stored = || Registry { servers: state.processes().known_servers(), ..Registry::default() };
        let registry = registry.ok().and_then(Result::ok).unwrap_or_else(stored);
        let members = members.ok().and_then(Result::ok).unwrap_or_default();
        let members = BTreeMap::from_iter(members.iter().filter_map(|member| Some((address_of(member)?, member))));

        let mut names = BTreeMap::from_iter(members.keys().map(|address| (*address, address.to_string())));
        for (name, address) in registry.machines() {
            // A machine that has only reserved its name is not part of the control plane yet.
            if members.contains_key(&address) || registry.servers.contains_key(name) {
                names.insert(address, name.to_owned());
            }
        }
        let api_port = state.port("apiserver")?;
        let ca = state.pki_dir().join("ca.crt");
        let inspect = async |(address, name): (Ipv4Addr, String)| {
            let server = registry.servers.get(&name).filter(|server| server.address == address);
            let is_ready = probe::is_api_server_ready(SocketAddrV4::new(address, api_port), &ca, CHECK_TIMEOUT);
            let (is_ready, status, has_other_keys) =
                tokio::join!(is_ready, store.status_of(address), store.has_other_keys(address));
            // Another cluster may have taken the machine over.
            let id = members.get(&address).map(|member| member.id);
            let status = status.filter(|it| id.is_none() || it.header.as_ref().map(|header| header.member_id) == id);
            let role = match (&status, members.get(&address)) {
                (_, None) if !members.is_empty() => StoreRole::Removed,
                (_, Some(member)) if member.is_learner => StoreRole::Learner,
                (None, _) => StoreRole::Unreachable,
                (Some(it), _) if it.header.as_ref().is_some_and(|header| header.member_id == it.leader) => {
                    StoreRole::Leader
                }
                (Some(_), _) => StoreRole::Follower,
            };
            let machine = Machine {
                name,
                address: address.to_string(),
                zone: server.and_then(|server| server.zone.clone()),
                ready: is_ready && server.is_some() && !matches!(role, StoreRole::Removed | StoreRole::Unreachable),
                has_other_keys,
                registered: server.is_some(),
                store: role,
                lag: None,
            };
            (machine, status.map(|status| status.raft_applied_index))
        };
        let inspected = join_all(names.into_iter().map(inspect)).await;
        let latest = inspected.iter().filter_map(|(_, index)| *index).max().unwrap_or_default();
        let with_lag =
            |(machine, index): (Machine, Option<u64>)| Machine { lag: index.map(|it| latest - it), ..machine };
        let mut this = Self::new(inspected.into_iter().map(with_lag).collect());
        if !this.machines.iter().any(|machine| machine.ready && machine.name == own.name) {
            let elsewhere = survey::find_quorum(state, CHECK_TIMEOUT).await?;
            this.exclusion = Own::read(state, own)?.explain_exclusion(elsewhere.as_ref());
        }
        Ok(this)
    }

    /// What is wrong, each with its remedy.
    pub fn problems(&self) -> Vec<String> {
        let voters = Vec::from_iter(self.machines.iter().filter(|machine| machine.store.votes()));
        let (silent, responding): (Vec<&Machine>, Vec<_>) =
            voters.iter().partition(|it| it.store == StoreRole::Unreachable);
        let needed = voters.len() / 2 + 1;
        let has_quorum = responding.len() >= needed || voters.iter().any(|machine| machine.ready);
        let mut problems = Vec::new();
        if self.machines.is_empty() {
            problems.push(format!(
                "this machine has not received the cluster's data; start the machines that it was joining, or restore the \
                 network in between. If they are lost for good, {REJOIN}"
            ));
        }
        if !has_quorum && voters.len() > 1 {
            let silent = Vec::from_iter(silent.iter().map(|machine| format!("{} ({})", machine.name, machine.address)));
            // This machine's own member is silent too, so the silence of the others proves nothing.
            let doubt = if responding.is_empty() {
                "no member of the store responds in time, so check whether this machine is overloaded. If it is not, "
            } else {
                ""
            };
            problems.push(format!(
                "{doubt}the store has lost its quorum, which takes {needed} of its {} members; start {}, or restore the \
                 network in between. Only if they are lost for good, see `trireme recover --help`",
                voters.len(),
                silent.join(" or ")
            ));
        }
        for Machine { name, store, registered, has_other_keys, .. } in
            self.machines.iter().filter(|machine| !machine.ready)
        {
            let remove = format!("run `trireme remove {name}`");
            problems.push(match store {
                StoreRole::Removed => format!("{name}: its removal was interrupted; {remove}"),
                _ if *has_other_keys && has_quorum => {
                    format!("{name}: it has other keys, as on a disk from before their rotation; {remove}, and let it join again")
                }
                _ if *has_other_keys => format!(
                    "{name}: it has other keys than this machine. If it got them in a rotation that this machine's disk has \
                     missed, {REJOIN}; otherwise it counts as lost"
                ),
                _ if !registered && has_quorum => {
                    format!("{name}: it has not finished joining; if it never will, {remove}")
                }
                _ if !registered => format!("{name}: it has not finished joining; run `trireme agent` there"),
                StoreRole::Unreachable if has_quorum => {
                    format!(
                        "{name}: its API server is not ready; start the machine, or {remove} if it is lost for good"
                    )
                }
                _ => format!("{name}: its API server is not ready"),
            });
        }
        problems
    }

    /// The risks that leave it healthy.
    pub fn warnings(&self, state: &StateDir) -> Vec<String> {
        let has_history = state.processes().plan().is_some_and(|plan| plan.has("recorder"));
        let history = (has_history && !state.root().join("postgres/url").exists()).then(|| {
            "history is in SQLite, so a machine's audit records, and the changes from before the others joined, are lost \
             with it; use --database-url"
                .to_owned()
        });
        let voters = self.machines.iter().filter(|machine| machine.store.votes()).count();
        even_count_warning(voters).into_iter().chain(history).collect()
    }
}

#[cfg(test)]
mod tests {
    use StoreRole::{Follower, Leader, Learner, Unreachable};

    use super::*;

    /// Each machine's role, whether it is registered, and whether it is ready. They are named a, b and c.
    fn problems(machines: &[(StoreRole, bool, bool)]) -> String {
        let machine = |(name, &(store, registered, ready)): (char, _)| Machine {
            name: name.to_string(),
            address: format!("address-{name}"),
            ready,
            registered,
            store,
            ..Machine::default()
        };
        ControlPlane::new(('a'..).zip(machines).map(machine).collect()).problems().join("\n")
    }

    #[test]
    fn a_member_counts_towards_the_quorum_before_it_has_registered() {
        let text = problems(&[(Follower, true, false), (Unreachable, false, false)]);
        assert!(text.contains("takes 2 of its 2 members; start b (address-b)"), "{text}");
        assert!(text.contains("`trireme agent` there") && !text.contains("trireme remove"), "{text}");
    }

    #[test]
    fn a_machine_that_hears_no_member_does_not_claim_that_the_quorum_is_lost() {
        let silent = (Unreachable, true, false);
        assert!(problems(&[silent; 3]).starts_with("no member of the store responds"));
        assert!(problems(&[(Follower, true, false), silent, silent]).starts_with("the store has lost its quorum"));
    }

    #[test]
    fn recover_is_not_advised_while_the_store_has_a_quorum() {
        for third in [(Unreachable, true, false), (Learner, false, false)] {
            let text = problems(&[(Leader, true, true), (Follower, true, true), third]);
            assert!(text.contains("`trireme remove c`") && !text.contains("recover"), "{text}");
        }
    }

    #[test]
    fn a_disk_from_before_a_rotation_has_to_join_again() {
        let report = |machines: [(StoreRole, bool); 3]| {
            let machine = |(store, has_other_keys): (StoreRole, bool)| Machine {
                store,
                has_other_keys,
                ready: matches!(store, Leader),
                registered: true,
                ..Machine::default()
            };
            ControlPlane::new(machines.into_iter().map(machine).collect()).problems().join("\n")
        };
        let on_others = report([(Leader, false), (Follower, false), (Unreachable, true)]);
        assert!(on_others.contains("as on a disk from before their rotation"), "{on_others}");
        let on_old_disk = report([(Unreachable, true), (Unreachable, true), (Follower, false)]);
        assert!(on_old_disk.contains(REJOIN), "{on_old_disk}");
    }
}
