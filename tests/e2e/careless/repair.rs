//! Repairs the cluster by following printed advice, and nothing else. The operator adds only what the advice leaves to it,
//! such as whether a machine is lost for good.

use std::{collections::BTreeSet, time::Instant};

use anyhow::{bail, ensure};
use rand::RngExt as _;

use super::{
    operator::Operator,
    world::{MACHINES, Member, World, address, machine_at},
};

/// More than any repair of four machines needs.
const MAX_ACTIONS: usize = 40;

struct Repair<'a, W> {
    operator: &'a mut Operator<W>,
    /// The machines that the operator believes to be lost for good.
    lost: BTreeSet<usize>,
    /// The machines that were erased, and have yet to join again.
    joining: BTreeSet<usize>,
    /// Whether the operator had to choose between two clusters with different keys.
    has_chosen: bool,
}

/// Follows one kind of advice that a machine has printed. Returns whether it applied.
type Rule<'a, W> = fn(&mut Repair<'a, W>, usize, &str) -> anyhow::Result<bool>;

impl<W: World> Operator<W> {
    /// Repairs the cluster without some of the machines that are off. Those then return after all, and it is repaired
    /// again. The history that remains must not be an older one.
    pub(super) fn repair(&mut self) -> anyhow::Result<()> {
        let mut lost = BTreeSet::from_iter(MACHINES.filter(|it| !self.machines[*it].is_on && self.random.random()));
        if !MACHINES.into_iter().any(|machine| !lost.contains(&machine) && self.has_data(machine)) {
            lost.clear();
        }
        let members = MACHINES.filter(|it| !lost.contains(it)).filter_map(|it| self.machines[it].directory.as_ref());
        let histories = members.filter(|it| it.is_member).map(|it| &self.histories[it.history]);
        let latest = histories.filter(|it| !it.is_copy).map(|it| it.rank()).max();

        self.steps.push(format!("repair, without {lost:?}"));
        let mut repair = Repair { operator: self, lost, joining: BTreeSet::new(), has_chosen: false };
        repair.run()?;
        repair.operator.steps.push("repair, with all machines".to_owned());
        repair.lost.clear();
        MACHINES.into_iter().try_for_each(|machine| repair.bring_back(machine).map(drop))?;
        repair.run()?;

        let has_chosen = repair.has_chosen;
        let remaining = BTreeSet::from_iter(self.machines.iter().filter_map(|it| Some(it.directory.as_ref()?.history)));
        let ranks = remaining.iter().map(|it| &self.histories[*it]).filter(|it| !it.is_copy).map(|it| it.rank());
        let ranks = Vec::from_iter(ranks);
        ensure!(ranks.len() <= 1, "two clusters say Healthy");
        ensure!(has_chosen || ranks.first().copied() >= latest, "the advice has lost the latest history");
        Ok(())
    }
}

impl<'a, W: World> Repair<'a, W> {
    /// The gentler repairs come first.
    const RULES: [Rule<'a, W>; 7] = [
        Self::start_agent,
        Self::join_again,
        Self::restore_address,
        Self::start_member,
        Self::remove_member,
        Self::stop_other_cluster,
        Self::recover,
    ];

    fn run(&mut self) -> anyhow::Result<()> {
        let mut actions = 0;
        let mut last_action = Instant::now();
        while actions < MAX_ACTIONS {
            self.operator.check()?;
            let observations = self.operator.observations.clone();
            let is_healthy = observations.iter().all(|it| it.status == "Healthy");
            let has_acted = match self.joining.first().copied() {
                _ if !observations.iter().any(|it| self.operator.has_data(it.machine)) && self.bring_back_data()? => {
                    true
                }
                None if is_healthy => return Ok(()),
                Some(machine) if is_healthy => self.join(machine)?,
                _ => {
                    let stopped = observations.iter().filter(|it| it.status == "Stopped" && it.problems.is_empty());
                    let problems =
                        observations.iter().flat_map(|it| it.problems.iter().map(|text| (it.machine, &**text)));
                    self.follow(&Vec::from_iter(stopped.map(|it| (it.machine, "Stopped")).chain(problems)))?
                }
            };
            if has_acted {
                actions += 1;
                last_action = Instant::now();
            } else if last_action.elapsed() >= W::TIMEOUT * 2 {
                bail!("no advice helps: {observations:#?}");
            }
            std::thread::sleep(W::TIMEOUT / 60);
        }
        bail!("the advice leads in a circle")
    }

    fn follow(&mut self, advice: &[(usize, &str)]) -> anyhow::Result<bool> {
        for rule in Self::RULES {
            for (machine, text) in advice {
                if rule(self, *machine, text)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Joins the latest cluster, or follows the advice of the refusal.
    fn join(&mut self, machine: usize) -> anyhow::Result<bool> {
        let operator = &*self.operator;
        let history = |machine: &usize| &operator.histories[operator.directory(*machine).history];
        let sponsors = operator.observations.iter().map(|it| it.machine);
        let Some(sponsor) = sponsors.max_by_key(|it| (!history(it).is_copy, history(it).rank())) else {
            return Ok(false);
        };
        if !operator.can_reach(machine, sponsor) {
            return self.operator.heal().map(|()| true);
        }
        let Err(text) = self.operator.join(machine, sponsor, None)? else { return Ok(self.joining.remove(&machine)) };
        let Some(name) = quoted_name(&text) else { bail!("the refusal names no remedy: {text}") };
        self.operator.remove(sponsor, name).map(|printed| printed.is_ok())
    }

    fn start_agent(&mut self, machine: usize, text: &str) -> anyhow::Result<bool> {
        let applies = text == "Stopped" || text.contains("`trireme up` starts");
        if applies {
            self.operator.power_off(machine)?;
            self.operator.power_on(machine)?;
        }
        Ok(applies)
    }

    fn join_again(&mut self, machine: usize, text: &str) -> anyhow::Result<bool> {
        let operator = &*self.operator;
        let own = operator.directory(machine);
        let history = &operator.histories[own.history];
        let others =
            MACHINES.filter(|other| *other != machine && !self.lost.contains(other) && operator.has_data(*other));
        let others = others.map(|it| operator.directory(it));
        let mut related = others.filter(|it| operator.histories[it.history].is_copy == history.is_copy);
        let applies = if text.contains("To go back to its data instead") {
            if !related.any(|it| it.history != own.history && operator.histories[it.history].rank() >= history.rank()) {
                return self.go_back(machine);
            }
            true
        } else if text.contains("a rotation that this machine's disk has missed") {
            related.any(|it| it.keys > own.keys && operator.histories[it.history].rank() >= history.rank())
        } else {
            text.contains("was removed from the control plane") && text.contains("and join again")
        };
        if applies {
            self.operator.erase(machine)?;
            self.joining.insert(machine);
        }
        Ok(applies)
    }

    /// The later history is gone, apart from machines that never received its data.
    fn go_back(&mut self, machine: usize) -> anyhow::Result<bool> {
        if self.operator.has_data(machine) {
            match self.operator.recover(machine)? {
                Err(refusal) if refusal.contains("would create a second cluster") => {}
                printed => return Ok(printed.is_ok()),
            }
        }
        self.operator.erase(machine).map(|()| true)
    }

    /// The address is gone for good if the advice has another way.
    fn restore_address(&mut self, machine: usize, text: &str) -> anyhow::Result<bool> {
        if !text.contains("give it that address again") {
            return Ok(false);
        }
        let history = self.operator.directory(machine).history;
        let mut others = MACHINES.filter(|other| *other != machine && self.is_available(*other, history));
        let is_gone = self.operator.random.clone().random() && self.operator.has_data(machine);
        if is_gone && text.contains("there and then") {
            self.operator.erase(machine)?;
            self.joining.insert(machine);
        } else if is_gone && others.next().is_none() {
            return self.operator.recover(machine).map(|printed| printed.is_ok());
        } else {
            self.operator.move_to(machine, !self.operator.machines[machine].has_moved)?;
        }
        Ok(true)
    }

    fn start_member(&mut self, machine: usize, text: &str) -> anyhow::Result<bool> {
        let advises_start = ["start ", "`trireme agent` there", "has not finished joining"];
        for member in self.members(machine).iter().filter(|_| advises_start.iter().any(|it| text.contains(it))) {
            if text.contains(&member.name) && !self.is_gone(machine, member) {
                let other = machine_at(member.address);
                let is_away = !self.operator.machines[other].is_on || !self.operator.can_reach(machine, other);
                if is_away && self.bring_back(other)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn remove_member(&mut self, machine: usize, text: &str) -> anyhow::Result<bool> {
        let Some(name) = quoted_name(text) else { return Ok(false) };
        let is_unconditional = text.contains("its removal was interrupted") || text.contains("let it join again");
        let is_named = |member: &&Member| member.name == name || member.address.to_string() == name;
        if !self.members(machine).iter().filter(is_named).any(|it| is_unconditional || self.is_gone(machine, it)) {
            return Ok(false);
        }
        match self.operator.remove(machine, name)? {
            Ok(_) => Ok(true),
            Err(refusal) if quoted_name(&refusal) != Some(name) => self.follow(&[(machine, &refusal)]),
            Err(_) => Ok(false),
        }
    }

    fn stop_other_cluster(&mut self, machine: usize, text: &str) -> anyhow::Result<bool> {
        let operator = &*self.operator;
        let is_other = |other: &usize| {
            let directory = operator.directory(*other);
            directory.keys != operator.directory(machine).keys && !operator.histories[directory.history].is_copy
        };
        let other = operator.observations.iter().map(|it| it.machine).find(is_other);
        let Some(other) = other.filter(|_| text.contains("is in use by a machine outside")) else { return Ok(false) };
        self.has_chosen = true;
        self.operator.erase(other).map(|()| true)
    }

    fn recover(&mut self, machine: usize, text: &str) -> anyhow::Result<bool> {
        let mut voters = self.members(machine);
        voters.retain(|member| !matches!(&*member.store, "Learner" | "Removed"));
        let remaining = voters.iter().filter(|member| !self.is_gone(machine, member)).count();
        let is_stranded = !self.operator.has_data(machine) && remaining <= 1 && text.contains("join again");
        if is_stranded {
            return self.operator.erase(machine).map(|()| true);
        }
        if !text.contains("`trireme recover --help`") || remaining > voters.len() / 2 {
            return Ok(false);
        }
        match self.operator.recover(machine)? {
            Ok(_) => Ok(true),
            Err(refusal) if refusal.contains("move the state directory aside") => {
                self.operator.erase(machine).map(|()| true)
            }
            Err(_) => Ok(false),
        }
    }

    /// Starts a machine, and restores the network. Returns whether that changed anything.
    fn bring_back(&mut self, machine: usize) -> anyhow::Result<bool> {
        let steps = self.operator.steps.len();
        self.operator.heal()?;
        if !self.operator.machines[machine].is_on {
            self.operator.power_on(machine)?;
        }
        Ok(self.operator.steps.len() > steps)
    }

    fn bring_back_data(&mut self) -> anyhow::Result<bool> {
        let machine = MACHINES.into_iter().find(|it| !self.lost.contains(it) && self.operator.has_data(*it));
        machine.map_or(Ok(false), |machine| self.bring_back(machine))
    }

    fn members(&self, machine: usize) -> Vec<Member> {
        self.operator.observation(machine).map(|it| it.members.clone()).unwrap_or_default()
    }

    /// Whether a member that a machine lists will never return.
    fn is_gone(&self, machine: usize, member: &Member) -> bool {
        let own = self.operator.directory(machine);
        let other = machine_at(member.address);
        let is_elsewhere = self.operator.observation(other).is_some_and(|it| it.accepted_write)
            && address(other, self.operator.machines[other].has_moved) != member.address;
        !self.is_available(other, own.history) || self.operator.directory(other).keys != own.keys || is_elsewhere
    }

    fn is_available(&self, machine: usize, history: usize) -> bool {
        let directory = self.operator.machines[machine].directory.as_ref();
        !self.lost.contains(&machine) && directory.is_some_and(|directory| directory.history == history)
    }
}

/// The argument of the `trireme remove` that a text advises.
fn quoted_name(text: &str) -> Option<&str> {
    text.split_once("`trireme remove ")?.1.split('`').next()
}
