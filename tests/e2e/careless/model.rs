//! Four machines without processes or a network.
//!
//! The store's replication is simplified to copying the leader's data. The decisions that a repair depends on are the
//! product's own functions: which generation gives way, when `recover` and `join` refuse, and what `status` advises.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use trireme_cluster::failover::Server;
use trireme_lifecycle::membership::{
    health::ControlPlane,
    recover,
    registry::Registry,
    survey::{Own, Quorum},
    tolerance::{self, StoreRole},
};
use trireme_machine::state::generation::{Generation, Successor};

use super::world::{self, Change, Command, JoinStage, MACHINES, Member, Observation, Printed, World, machine_at};

#[derive(Clone, Default)]
pub(super) struct Model {
    hosts: [Host; MACHINES.end],
    backup: Option<Disk>,
    /// The source of IDs, keys and times.
    counter: u64,
}

#[derive(Clone, Default)]
struct Host {
    is_running: bool,
    is_cut_off: bool,
    has_moved: bool,
    disk: Option<Disk>,
    copy: Option<Disk>,
    /// The machines of its store's quorum, if it is part of one.
    quorum: Vec<usize>,
}

/// A state directory.
#[derive(Clone, Default)]
struct Disk {
    name: String,
    /// That of its store member. A single host has none.
    address: Option<Ipv4Addr>,
    store_id: u64,
    member_id: u64,
    data: Data,
    keys: u64,
    has_virtual_address: bool,
    was_up: bool,
    generation: Generation,
    successor: Option<Successor>,
    /// The machines that it has joined or left behind.
    others: BTreeSet<Ipv4Addr>,
    former_keys: BTreeSet<u64>,
}

/// The contents of a store member.
#[derive(Clone, Default)]
struct Data {
    term: u64,
    revision: u64,
    /// The ID of each member, and whether it votes.
    members: BTreeMap<Ipv4Addr, (u64, bool)>,
    servers: BTreeMap<String, Ipv4Addr>,
    joining: BTreeMap<Ipv4Addr, String>,
    registry_version: u64,
    writes: BTreeSet<usize>,
}

impl Data {
    fn voters(&self) -> BTreeSet<Ipv4Addr> {
        self.members.iter().filter(|(_, (_, votes))| *votes).map(|(address, _)| *address).collect()
    }

    fn registry(&self) -> Registry {
        let mut registry = Registry::default();
        registry.joining.clone_from(&self.joining);
        registry.servers.extend(
            self.servers
                .iter()
                .map(|(name, at)| (name.clone(), Server { address: *at, port: 0, resources_port: 0, zone: None })),
        );
        registry
    }
}

impl World for Model {
    const TIMEOUT: Duration = Duration::ZERO;

    fn run(&mut self, machine: usize, command: &Command) -> anyhow::Result<Printed> {
        self.counter += 1;
        let result = self.execute(machine, command);
        self.settle();
        Ok(result.map_err(|error| format!("{error:#}")))
    }

    fn change(&mut self, machine: usize, change: Change) -> anyhow::Result<()> {
        let host = &mut self.hosts[machine];
        match change {
            Change::PowerOff => host.is_running = false,
            Change::Connect { is_cut_off } => host.is_cut_off = is_cut_off,
            Change::Move { has_moved } => host.has_moved = has_moved,
            Change::Erase => host.disk = None,
            Change::CopyDisk => host.copy.clone_from(&host.disk),
            Change::RollBack => host.disk = host.copy.take(),
        }
        self.settle();
        Ok(())
    }

    fn has_cluster(&self, machine: usize) -> bool {
        self.hosts[machine].disk.is_some()
    }

    fn observe(&mut self, machines: &[usize], first_write: usize) -> anyhow::Result<Vec<Observation>> {
        for machine in machines {
            let _no_quorum = self.commit(*machine, |data| data.writes.extend([first_write + machine]));
        }
        Ok(machines.iter().map(|machine| self.status(*machine)).collect())
    }
}

impl Model {
    fn execute(&mut self, machine: usize, command: &Command) -> anyhow::Result<String> {
        let mut printed = "";
        match command {
            Command::Up => self.create(machine, Disk { has_virtual_address: true, ..Disk::default() }),
            Command::Boot => self.hosts[machine].is_running = self.disk(machine).successor.is_none(),
            Command::Join { sponsor, until } => self.join(machine, *sponsor, *until)?,
            Command::Leave => {
                let address = self.disk(machine).address.context("this is the control plane's only machine")?;
                let servers = self.disk(machine).data.servers.values().filter(|other| **other != address);
                let other = servers.filter_map(|it| self.reach(machine, *it)).find(|it| self.is_serving(*it));
                self.remove(other.context("no other machine is ready")?, address)?;
                self.hosts[machine].is_running = false;
            }
            Command::Remove(name) => {
                let registry = self.disk(machine).data.registry();
                let address = registry.machines().find(|(it, _)| it == name).map(|(_, address)| address);
                self.remove(machine, address.or(name.parse().ok()).context("there is no such machine")?)?;
            }
            Command::Recover => printed = self.recover(machine).map(|()| recover::CONSEQUENCES)?,
            Command::Backup => self.backup = Some(self.disk(machine).clone()),
            Command::Restore => printed = self.restore(machine)?,
            Command::RotateKeys => {
                let quorum = self.hosts[machine].quorum.clone();
                let is_complete = self.disk(machine).data.servers.values().all(|it| quorum.contains(&machine_at(*it)));
                ensure!(is_complete, "Every machine needs the new keys");
                quorum.into_iter().for_each(|other| self.disk_mut(other).keys = self.counter);
            }
        }
        Ok(printed.to_owned())
    }

    /// Starts a single host.
    fn create(&mut self, machine: usize, mut disk: Disk) {
        disk.data = Data { revision: disk.data.revision + 1_000_000, writes: disk.data.writes, ..Data::default() };
        self.hosts[machine].disk =
            Some(Disk { name: "node-1".to_owned(), address: None, store_id: self.counter, ..disk });
        self.hosts[machine].is_running = true;
    }

    fn join(&mut self, machine: usize, sponsor: usize, until: Option<JoinStage>) -> anyhow::Result<()> {
        self.commit(sponsor, |_| ())?;
        if self.disk(sponsor).address.is_none() {
            self.open_control_plane(sponsor);
        }
        let source = self.disk(sponsor).clone();
        if let Some(disk) = &self.hosts[machine].disk {
            ensure!(!disk.was_up && disk.keys == source.keys && disk.successor.is_none(), "it holds a control plane");
            self.hosts[machine].is_running = true;
            return Ok(());
        }
        ensure!(self.hosts[machine].is_cut_off == self.hosts[sponsor].is_cut_off, "failed to reach the cluster");
        let name = world::name(machine);
        let address = self.address(machine);
        source.data.registry().check_is_free(&name, address)?;
        self.change_registry(sponsor, |data| drop(data.joining.insert(address, name.clone())))?;
        if until == Some(JoinStage::HasKeys) {
            return Ok(());
        }
        let members = &source.data.members;
        let member_id = match members.get(&address) {
            Some((id, false)) => *id,
            Some(_) => bail!("the control plane already has a machine at {address}; `trireme remove {address}` first"),
            None => self.counter,
        };
        let needed = if members.len() == 1 { 1 } else { members.len().div_ceil(2) + 1 };
        let can_add = members.contains_key(&address) || self.hosts[sponsor].quorum.len() >= needed;
        ensure!(can_add, "the store accepts no new member");
        let is_voter = until == Some(JoinStage::IsVoter);
        self.commit(sponsor, |data| data.members.extend([(address, (member_id, is_voter))]))?;
        let data = if is_voter { self.disk(sponsor).data.clone() } else { Data::default() };
        let others = source.others.iter().chain(members.keys()).copied().collect();
        self.hosts[machine].disk =
            Some(Disk { name, address: Some(address), member_id, data, was_up: false, others, ..source });
        self.hosts[machine].is_running = until.is_none();
        Ok(())
    }

    /// Makes a machine the only member of its store, at its present address.
    fn open_control_plane(&mut self, machine: usize) {
        let address = self.address(machine);
        let member_id = self.counter + (1 << 32);
        let disk = self.disk_mut(machine);
        disk.address = Some(address);
        disk.member_id = member_id;
        disk.data.members = [(address, (member_id, true))].into();
        disk.data.servers.clear();
        disk.data.joining.clear();
        self.settle();
    }

    fn remove(&mut self, machine: usize, address: Ipv4Addr) -> anyhow::Result<()> {
        self.commit(machine, |_| ())?;
        let mut remaining = BTreeSet::from_iter(self.disk(machine).data.members.keys().copied());
        remaining.remove(&address);
        let quorum = &self.hosts[machine].quorum;
        let silent = Vec::from_iter(remaining.iter().filter(|it| !quorum.contains(&machine_at(**it))));
        let is_voter = self.disk(machine).data.voters().contains(&address);
        if is_voter && remaining.len() - silent.len() <= remaining.len() / 2 {
            let other = silent.first().context("it is the only member")?;
            bail!("the machine at {other} does not respond; start it, or run `trireme remove {other}` first");
        }
        let removed = machine_at(address);
        let is_removed = |other: &usize| *other == removed && self.address(removed) == address;
        self.hosts[machine].quorum = quorum.iter().copied().filter(|it| !is_removed(it)).collect();
        self.change_registry(machine, |data| {
            data.members.remove(&address);
            data.joining.remove(&address);
            data.servers.retain(|_, other| *other != address);
        })
    }

    fn recover(&mut self, machine: usize) -> anyhow::Result<()> {
        let disk = self.disk(machine);
        match disk.address {
            Some(address) => {
                let members = self.is_serving(machine).then_some(disk.data.members.len());
                let own = Own {
                    name: &disk.name,
                    address,
                    has_address: address == self.address(machine),
                    member_id: Some(disk.member_id),
                };
                let elsewhere = self.find_quorum(machine);
                recover::check(&own, self.address(machine), members, elsewhere.as_ref(), disk.successor.as_ref())?;
                ensure!(disk.data.revision > 0, "{}", recover::NO_DATA);
            }
            None => ensure!(disk.successor.is_some(), "it is not part of a control plane with several machines"),
        }
        let mut disk = disk.clone();
        let successor = disk.successor.take();
        disk.others.extend(disk.data.servers.values().copied().chain(successor.as_ref().map(|it| it.address)));
        disk.generation = successor.map_or(disk.generation, |it| it.generation).next("recover", self.now());
        disk.former_keys.insert(disk.keys);
        disk.store_id = self.counter;
        disk.data.revision += 1_000_000;
        let is_member = disk.address.is_some();
        self.hosts[machine].disk = Some(disk);
        self.hosts[machine].is_running = true;
        if is_member {
            self.open_control_plane(machine);
        }
        Ok(())
    }

    fn restore(&mut self, machine: usize) -> anyhow::Result<&'static str> {
        let mut disk = self.backup.clone().context("there is no backup")?;
        disk.others = disk.data.servers.values().copied().collect();
        disk.former_keys = [disk.keys].into();
        let is_original = |other: usize| {
            let is_known = disk.others.contains(&self.address(other)) || self.virtual_holder(machine) == Some(other);
            self.is_serving(other) && self.is_beside(machine, other) && is_known && self.disk(other).keys == disk.keys
        };
        let is_copy = MACHINES.into_iter().any(is_original) && !disk.others.contains(&self.address(machine));
        disk.generation = match is_copy {
            true => Generation::of_copy("restore", self.now()),
            false => disk.generation.next("restore", self.now()),
        };
        disk.has_virtual_address = !is_copy;
        self.create(machine, disk);
        Ok(if is_copy { "this is a separate copy" } else { "" })
    }

    /// Lets the agents meet and the stores elect their leaders, until nothing changes.
    fn settle(&mut self) {
        for _ in MACHINES {
            self.elect();
            MACHINES.for_each(|machine| self.register(machine));
            for machine in MACHINES {
                self.call_others(machine);
            }
        }
        self.elect();
    }

    fn elect(&mut self) {
        self.hosts.iter_mut().for_each(|host| host.quorum.clear());
        let version = |disk: &Disk| (disk.data.term, disk.data.revision);
        let mut candidates = Vec::from_iter(MACHINES.filter(|machine| self.hosts[*machine].is_running));
        candidates.sort_by_key(|machine| std::cmp::Reverse(version(self.disk(*machine))));
        for candidate in candidates {
            let disk = self.disk(candidate);
            let follows = |other: &usize| {
                let theirs = self.disk(*other);
                let is_only_voter = theirs.address.is_some_and(|own| theirs.data.voters() == [own].into());
                self.hosts[*other].quorum.is_empty() && (*other == candidate || !is_only_voter)
            };
            let members = disk.data.members.keys().filter_map(|address| self.member_at(candidate, *address));
            let group = Vec::from_iter(members.filter(follows).filter(|it| version(self.disk(*it)) <= version(disk)));
            let voters = disk.data.voters();
            let votes = group.iter().filter(|it| voters.contains(&self.address(**it))).count();
            let group = match disk.address {
                None => vec![candidate],
                Some(own) if voters.contains(&own) && group.contains(&candidate) && votes > voters.len() / 2 => group,
                Some(_) => continue,
            };
            let data = Data { term: disk.data.term + 1, revision: disk.data.revision + 1, ..disk.data.clone() };
            for member in &group {
                self.disk_mut(*member).data = data.clone();
                self.hosts[*member].quorum.clone_from(&group);
            }
        }
    }

    /// A member that has caught up votes, and registers its machine.
    fn register(&mut self, machine: usize) {
        let Some(Disk { name, address, member_id, data, .. }) = self.hosts[machine].disk.clone() else { return };
        if let Some(address) = address.filter(|address| data.servers.get(&name) != Some(address)) {
            let _no_quorum = self.change_registry(machine, |data| {
                data.members.insert(address, (member_id, true));
                data.joining.remove(&address);
                data.servers.insert(name.clone(), address);
            });
        }
        self.disk_mut(machine).was_up |= self.is_serving(machine);
    }

    fn call_others(&mut self, machine: usize) {
        let Some(disk) = self.hosts[machine].disk.clone() else { return };
        let known = disk.others.iter().chain(disk.data.servers.values()).map(|address| machine_at(*address));
        let known =
            known.filter(|it| disk.others.iter().chain(disk.data.servers.values()).any(|a| *a == self.address(*it)));
        let holder = self.virtual_holder(machine).filter(|_| disk.has_virtual_address);
        for other in Vec::from_iter(known.chain(holder)) {
            if !self.hosts[machine].is_running || !self.hosts[other].is_running || !self.is_beside(machine, other) {
                continue;
            }
            let keys = self.disk(other).keys;
            if keys == disk.keys || disk.former_keys.contains(&keys) {
                self.meet(other, machine);
            }
            if keys == disk.keys {
                self.meet(machine, other);
            }
        }
    }

    /// What a machine does when it learns another's state.
    fn meet(&mut self, machine: usize, other: usize) {
        let own = self.disk(machine);
        let theirs = self.disk(other);
        let is_rolled_back = theirs.generation == own.generation
            && theirs.was_up
            && theirs.data.registry_version > own.data.registry_version
            && self.is_serving(machine);
        if theirs.generation.supersedes(&own.generation) || is_rolled_back {
            let successor = Successor::new(theirs.generation.clone(), self.address(other), &own.generation);
            self.disk_mut(machine).successor = Some(successor);
            self.hosts[machine].is_running = false;
        }
    }

    fn status(&self, machine: usize) -> Observation {
        let disk = self.disk(machine);
        let accepted_write = self.is_serving(machine);
        let mut problems = Vec::from_iter(disk.successor.as_ref().map(Successor::explain));
        let mut members = Vec::new();
        if let Some(address) = disk.address.filter(|_| self.hosts[machine].is_running) {
            let control_plane = ControlPlane::new(self.rows(machine));
            let own = Own {
                name: &disk.name,
                address,
                has_address: address == self.address(machine),
                member_id: Some(disk.member_id),
            };
            let exclusion = own.explain_exclusion(self.find_quorum(machine).as_ref()).filter(|_| !accepted_write);
            problems.extend(exclusion.map_or_else(|| control_plane.problems(), |text| vec![text]));
            members = serde_json::from_value::<Vec<Member>>(serde_json::json!(control_plane.machines)).unwrap();
        }
        let has_rival = MACHINES.into_iter().any(|other| {
            self.is_serving(other)
                && self.is_beside(machine, other)
                && self.disk(other).has_virtual_address
                && !self.hosts[machine].quorum.contains(&other)
        });
        if accepted_write && disk.has_virtual_address && has_rival {
            problems.push("the virtual address is in use by a machine outside the control plane".to_owned());
        }
        let status = match (self.hosts[machine].is_running, accepted_write && problems.is_empty()) {
            (false, _) => "Stopped",
            (true, true) => "Healthy",
            (true, false) => "Degraded",
        };
        let writes = accepted_write.then(|| disk.data.writes.clone());
        Observation { machine, accepted_write, writes, status: status.to_owned(), problems, members }
    }

    /// The table of `status`.
    fn rows(&self, machine: usize) -> Vec<tolerance::Machine> {
        let data = &self.disk(machine).data;
        let registry = data.registry();
        let row = |(address, (_, votes)): (&Ipv4Addr, &(u64, bool))| {
            let member = self.member_at(machine, *address);
            let name = registry.machines().find(|(_, other)| other == address).map(|(name, _)| name.to_owned());
            let other = machine_at(*address);
            let mut row = tolerance::Machine {
                name: name.unwrap_or_else(|| address.to_string()),
                address: address.to_string(),
                ..tolerance::Machine::default()
            };
            row.registered = data.servers.contains_key(&row.name);
            row.ready = row.registered && member.is_some_and(|member| self.is_serving(member));
            row.has_other_keys = self.hosts[other].is_running
                && self.is_beside(machine, other)
                && self.disk(other).address == Some(*address)
                && self.address(other) == *address
                && self.disk(other).keys != self.disk(machine).keys;
            row.store = match (votes, member) {
                (false, _) => StoreRole::Learner,
                (true, None) => StoreRole::Unreachable,
                (true, Some(_)) => StoreRole::Follower,
            };
            row
        };
        data.members.iter().map(row).collect()
    }

    fn find_quorum(&self, machine: usize) -> Option<Quorum> {
        let disk = self.disk(machine);
        let known =
            disk.others.iter().chain(disk.data.servers.values()).chain(disk.successor.iter().map(|it| &it.address));
        known.filter_map(|address| self.reach(machine, *address)).find_map(|other| {
            let theirs = self.disk(other);
            let counts =
                theirs.generation.is_related_to(&disk.generation) && !disk.generation.supersedes(&theirs.generation);
            let members = theirs.data.members.iter().map(|(address, (id, _))| (*address, *id)).collect();
            (other != machine && counts && self.is_serving(other))
                .then(|| Quorum { witness: self.address(other), members })
        })
    }

    fn commit(&mut self, machine: usize, change: impl Fn(&mut Data)) -> anyhow::Result<()> {
        ensure!(self.is_serving(machine), "the store has no quorum");
        for member in self.hosts[machine].quorum.clone() {
            let data = &mut self.disk_mut(member).data;
            data.revision += 1;
            change(data);
        }
        Ok(())
    }

    fn change_registry(&mut self, machine: usize, change: impl Fn(&mut Data)) -> anyhow::Result<()> {
        self.commit(machine, |data| {
            change(data);
            data.registry_version = data.revision;
        })
    }

    /// The machine whose store responds to this one at an address.
    fn reach(&self, machine: usize, address: Ipv4Addr) -> Option<usize> {
        Some(machine_at(address)).filter(|other| {
            self.hosts[*other].is_running
                && self.is_beside(machine, *other)
                && self.address(*other) == address
                && self.disk(*other).address == Some(address)
                && self.disk(*other).keys == self.disk(machine).keys
        })
    }

    /// Like [`Self::reach`], if it is the member that this machine's store expects there.
    fn member_at(&self, machine: usize, address: Ipv4Addr) -> Option<usize> {
        let disk = self.disk(machine);
        let id = disk.data.members.get(&address)?.0;
        self.reach(machine, address)
            .filter(|it| (self.disk(*it).store_id, self.disk(*it).member_id) == (disk.store_id, id))
    }

    /// The holder of the API's address on this machine's side of the network.
    fn virtual_holder(&self, machine: usize) -> Option<usize> {
        let running = MACHINES.filter(|other| self.hosts[*other].is_running && self.is_beside(machine, *other));
        running.filter(|other| self.disk(*other).has_virtual_address).max_by_key(|other| self.is_serving(*other))
    }

    fn is_serving(&self, machine: usize) -> bool {
        self.hosts[machine].is_running && !self.hosts[machine].quorum.is_empty()
    }

    fn is_beside(&self, a: usize, b: usize) -> bool {
        self.hosts[a].is_cut_off == self.hosts[b].is_cut_off
    }

    fn address(&self, machine: usize) -> Ipv4Addr {
        world::address(machine, self.hosts[machine].has_moved)
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_second(self.counter.cast_signed()).unwrap()
    }

    fn disk(&self, machine: usize) -> &Disk {
        self.hosts[machine].disk.as_ref().unwrap()
    }

    fn disk_mut(&mut self, machine: usize) -> &mut Disk {
        self.hosts[machine].disk.as_mut().unwrap()
    }
}
