//! Chooses the steps, and keeps the books on what each command has promised.

use std::{collections::BTreeSet, net::Ipv4Addr};

use anyhow::{Context as _, anyhow, ensure};
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::Xoshiro256PlusPlus,
    seq::{IndexedRandom as _, IteratorRandom as _},
};

use super::world::{Change, Command, JoinStage, MACHINES, Observation, Printed, World, machine_at};

#[derive(Clone)]
pub(super) struct Operator<W> {
    pub(super) world: W,
    pub(super) random: Xoshiro256PlusPlus,
    pub(super) steps: Vec<String>,
    pub(super) machines: [Machine; MACHINES.end],
    pub(super) histories: Vec<History>,
    /// The latest one of each machine that is on and has a cluster.
    pub(super) observations: Vec<Observation>,
    /// The source of the numbers of writes and keys.
    pub(super) counter: usize,
    backup: Option<Directory>,
}

#[derive(Clone, Default)]
pub(super) struct Machine {
    pub(super) is_on: bool,
    pub(super) is_cut_off: bool,
    pub(super) has_moved: bool,
    pub(super) directory: Option<Directory>,
    /// A copy of its disk, and whether the machine was the only voter then.
    copy: Option<(Directory, bool)>,
}

/// A state directory.
#[derive(Clone, Default)]
pub(super) struct Directory {
    /// An index of [`Operator::histories`].
    pub(super) history: usize,
    /// Each rotation gives a higher number.
    pub(super) keys: usize,
    /// The machines that it has served with.
    pub(super) peers: BTreeSet<Ipv4Addr>,
    /// Those at each `recover` and `restore` that led to it, with their keys.
    pub(super) left_behind: BTreeSet<(Ipv4Addr, usize)>,
    /// The writes that it certainly has.
    pub(super) writes: BTreeSet<usize>,
    /// Whether it has accepted a write since it joined or was rolled back, and was not removed.
    pub(super) is_member: bool,
}

/// One sequence of writes.
#[derive(Clone, Default)]
pub(super) struct History {
    /// Whether `restore` said that it is a separate cluster.
    pub(super) is_copy: bool,
    /// The number of the `recover` or `restore` that began it.
    pub(super) generation: usize,
    /// Whether it runs from the old disk of an only voter, and has not changed its machines since.
    pub(super) is_rolled_back: bool,
    /// The acknowledged writes that no command has given up.
    pub(super) writes: BTreeSet<usize>,
}

impl History {
    /// When two histories meet, the one of the higher rank continues.
    pub(super) fn rank(&self) -> (usize, bool) {
        (self.generation, !self.is_rolled_back)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Join,
    InterruptedJoin,
    Leave,
    Remove,
    Recover,
    Backup,
    Restore,
    RotateKeys,
    Power,
    Partition,
    Move,
    Erase,
    CopyDisk,
    RollBack,
}

const WEIGHTS: [(Step, u8); 14] = [
    (Step::Join, 5),
    (Step::InterruptedJoin, 3),
    (Step::Leave, 2),
    (Step::Remove, 3),
    (Step::Recover, 5),
    (Step::Backup, 1),
    (Step::Restore, 2),
    (Step::RotateKeys, 1),
    (Step::Power, 6),
    (Step::Partition, 4),
    (Step::Move, 2),
    (Step::Erase, 1),
    (Step::CopyDisk, 1),
    (Step::RollBack, 6),
];

impl<W: World> Operator<W> {
    pub(super) fn new(world: W, seed: u64) -> Self {
        Self {
            world,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            steps: Vec::new(),
            machines: Default::default(),
            histories: vec![History::default()],
            observations: Vec::new(),
            counter: 0,
            backup: None,
        }
    }

    /// Starts a cluster on the first machine.
    pub(super) fn up(&mut self) -> anyhow::Result<()> {
        self.machines.iter_mut().for_each(|machine| machine.is_on = true);
        self.run(0, Command::Up)?.map_err(anyhow::Error::msg)?;
        self.machines[0].directory = Some(Directory::default());
        self.check()
    }

    /// Starts up to three machines, and takes a backup and copies of disks on the way.
    pub(super) fn create_cluster(&mut self) -> anyhow::Result<()> {
        self.up()?;
        for machine in 0..self.random.random_range(1..=5).min(3) {
            if machine > 0 {
                self.join(machine, 0, None)?.map_err(anyhow::Error::msg)?;
                self.check()?;
            }
            if machine == 0 || self.random.random() {
                self.try_step(Step::Backup, machine)?;
            }
            self.try_step(Step::CopyDisk, machine)?;
            if self.random.random_ratio(1, 3) {
                self.try_step(Step::CopyDisk, 0)?;
            }
        }
        Ok(())
    }

    /// Takes a random step that is possible, however unwise, and checks the invariants.
    pub(super) fn step(&mut self) -> anyhow::Result<()> {
        loop {
            let step = WEIGHTS.choose_weighted(&mut self.random, |(_, weight)| *weight)?.0;
            let machine = self.random.random_range(MACHINES);
            if self.try_step(step, machine)? {
                return self.check();
            }
        }
    }

    /// Returns whether the step was possible.
    pub(super) fn try_step(&mut self, step: Step, machine: usize) -> anyhow::Result<bool> {
        let Machine { is_on, has_moved, directory, copy, .. } = self.machines[machine].clone();
        let observation = self.observation(machine).cloned();
        let is_serving = observation.as_ref().is_some_and(|it| it.accepted_write);
        let members = observation.as_ref().map(|it| it.members.clone()).unwrap_or_default();
        match (step, directory) {
            (Step::Join | Step::InterruptedJoin, directory) if is_on => {
                let sponsors = self.observations.iter().filter(|it| it.machine != machine && it.accepted_write);
                let Some(sponsor) = sponsors.map(|it| it.machine).choose(&mut self.random) else { return Ok(false) };
                if directory.is_some() && self.random.random_ratio(3, 4) {
                    return Ok(false);
                }
                let stage = [JoinStage::HasKeys, JoinStage::IsLearner, JoinStage::IsVoter].choose(&mut self.random);
                let until = stage.copied().filter(|_| matches!(step, Step::InterruptedJoin));
                drop(self.join(machine, sponsor, until)?);
            }
            (Step::Leave, Some(_)) if is_on => {
                if self.run(machine, Command::Leave)?.is_ok() {
                    self.directory_mut(machine)?.is_member = false;
                }
            }
            (Step::Remove, Some(_)) if is_on => {
                let others = members.iter().filter(|member| machine_at(member.address) != machine);
                let Some(member) = others.choose(&mut self.random) else { return Ok(false) };
                drop(self.remove(machine, &member.name)?);
            }
            (Step::Recover, Some(_)) if is_on && (!is_serving || self.random.random_ratio(1, 8)) => {
                drop(self.recover(machine)?);
            }
            (Step::Backup, Some(directory)) if is_serving && !self.histories[directory.history].is_copy => {
                if self.run(machine, Command::Backup)?.is_ok() {
                    self.backup = Some(Directory { left_behind: BTreeSet::new(), ..directory });
                }
            }
            (Step::Restore, _) if is_on && self.backup.is_some() => self.restore(machine)?,
            (Step::RotateKeys, Some(directory)) if is_serving => {
                if self.run(machine, Command::RotateKeys)?.is_ok() {
                    let ready = members.iter().filter(|member| member.store != "Learner");
                    for other in ready.map(|member| machine_at(member.address)).chain([machine]) {
                        let is_present = self.machines[other].is_on && self.can_reach(machine, other);
                        let own = self.machines[other]
                            .directory
                            .as_mut()
                            .filter(|it| is_present && it.history == directory.history);
                        own.into_iter().for_each(|it| it.keys = self.counter);
                    }
                }
            }
            (Step::Power, Some(_)) if is_on => self.power_off(machine)?,
            (Step::Power, _) if !is_on => self.power_on(machine)?,
            (Step::Partition, _) if self.machines.iter().any(|it| it.is_cut_off) => self.heal()?,
            (Step::Partition, Some(_)) => {
                self.connect(machine, true)?;
                let companion = self.random.random_range(MACHINES);
                self.connect(companion, true)?;
            }
            (Step::Move, Some(_)) => self.move_to(machine, !has_moved)?,
            (Step::Erase, Some(_)) if MACHINES.into_iter().any(|other| other != machine && self.has_data(other)) => {
                self.erase(machine)?;
            }
            (Step::CopyDisk, Some(directory)) if is_serving => {
                self.change(machine, Change::CopyDisk)?;
                let voters = members.iter().filter(|member| member.registered || member.responds());
                self.machines[machine].copy = Some((directory, voters.count() <= 1));
            }
            (Step::RollBack, _) => return copy.map_or(Ok(false), |copy| self.roll_back(machine, copy)),
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn join(&mut self, machine: usize, sponsor: usize, until: Option<JoinStage>) -> anyhow::Result<Printed> {
        let source = self.directory_mut(sponsor)?.clone();
        let printed = self.run(machine, Command::Join { sponsor, until })?;
        self.histories[source.history].is_rolled_back = false;
        if self.machines[machine].directory.is_none() && self.world.has_cluster(machine) {
            self.machines[machine].directory =
                Some(Directory { writes: BTreeSet::new(), peers: BTreeSet::new(), is_member: false, ..source });
        }
        if until.is_some() {
            self.power_off(machine)?;
        }
        Ok(printed)
    }

    /// Removes a machine by its name or address.
    pub(super) fn remove(&mut self, machine: usize, name: &str) -> anyhow::Result<Printed> {
        let history = self.directory_mut(machine)?.history;
        let members = self.observation(machine).into_iter().flat_map(|it| &it.members);
        let address = members.filter(|it| it.name == name).map(|it| it.address).next().or(name.parse().ok());
        let printed = self.run(machine, Command::Remove(name.to_owned()))?;
        let removed = address.and_then(|address| self.machines[machine_at(address)].directory.as_mut());
        if let Some(directory) = removed.filter(|it| printed.is_ok() && it.history == history) {
            directory.is_member = false;
        }
        Ok(printed)
    }

    pub(super) fn recover(&mut self, machine: usize) -> anyhow::Result<Printed> {
        let printed = self.run(machine, Command::Recover)?;
        let (Ok(text) | Err(text)) = &printed;
        if text.contains("every write that this machine has not received is lost") && !text.contains("nothing was") {
            ensure!(printed.is_ok(), "`recover` began, and did not finish: {text}");
            let directory = self.directory_mut(machine)?.clone();
            self.begin_generation(machine, self.histories[directory.history].is_copy, directory);
        }
        Ok(printed)
    }

    fn restore(&mut self, machine: usize) -> anyhow::Result<()> {
        self.erase(machine)?;
        let text = self.run(machine, Command::Restore)?.map_err(|text| anyhow!("`restore` failed: {text}"))?;
        let backup = self.backup.clone().context("there is no backup")?;
        self.begin_generation(machine, text.contains("this is a separate copy"), backup);
        Ok(())
    }

    fn begin_generation(&mut self, machine: usize, is_copy: bool, mut directory: Directory) {
        let generation = self.histories.len();
        self.histories.push(History { is_copy, generation, is_rolled_back: false, writes: directory.writes.clone() });
        directory.left_behind.extend(std::mem::take(&mut directory.peers).into_iter().map(|it| (it, directory.keys)));
        self.machines[machine].directory = Some(Directory { history: generation, is_member: true, ..directory });
    }

    /// No store can keep a write that too few disks have, so a member is rolled back only while the others are current.
    fn roll_back(&mut self, machine: usize, (mut old, was_alone): (Directory, bool)) -> anyhow::Result<bool> {
        let history = self.histories[old.history].clone();
        let others = MACHINES.filter(|other| *other != machine).filter_map(|it| self.machines[it].directory.as_ref());
        if others.filter(|it| it.history == old.history).any(|it| !it.is_member || it.writes != history.writes) {
            return Ok(false);
        }
        if was_alone {
            old.history = self.histories.len();
            self.histories.push(History { is_rolled_back: true, writes: old.writes.clone(), ..history });
        }
        self.power_off(machine)?;
        self.change(machine, Change::RollBack)?;
        self.machines[machine].directory = Some(Directory { is_member: false, ..old });
        self.machines[machine].copy = None;
        self.power_on(machine).map(|()| true)
    }

    pub(super) fn power_off(&mut self, machine: usize) -> anyhow::Result<()> {
        self.machines[machine].is_on = false;
        self.change(machine, Change::PowerOff)
    }

    pub(super) fn power_on(&mut self, machine: usize) -> anyhow::Result<()> {
        self.machines[machine].is_on = true;
        if self.machines[machine].directory.is_some() {
            drop(self.run(machine, Command::Boot)?);
        }
        Ok(())
    }

    pub(super) fn erase(&mut self, machine: usize) -> anyhow::Result<()> {
        self.power_off(machine)?;
        self.change(machine, Change::Erase)?;
        self.machines[machine].directory = None;
        self.power_on(machine)
    }

    pub(super) fn move_to(&mut self, machine: usize, has_moved: bool) -> anyhow::Result<()> {
        self.power_off(machine)?;
        self.change(machine, Change::Move { has_moved })?;
        self.machines[machine].has_moved = has_moved;
        self.power_on(machine)
    }

    pub(super) fn heal(&mut self) -> anyhow::Result<()> {
        MACHINES.into_iter().try_for_each(|machine| self.connect(machine, false))
    }

    pub(super) fn connect(&mut self, machine: usize, is_cut_off: bool) -> anyhow::Result<()> {
        let was_cut_off = std::mem::replace(&mut self.machines[machine].is_cut_off, is_cut_off);
        if was_cut_off == is_cut_off { Ok(()) } else { self.change(machine, Change::Connect { is_cut_off }) }
    }

    fn run(&mut self, machine: usize, command: Command) -> anyhow::Result<Printed> {
        self.steps.push(format!("{machine}: {command:?}"));
        let printed = self.world.run(machine, &command)?;
        self.steps.extend(printed.as_ref().err().map(|text| format!("   refused: {}", text.trim())));
        Ok(printed)
    }

    fn change(&mut self, machine: usize, change: Change) -> anyhow::Result<()> {
        self.steps.push(format!("{machine}: {change:?}"));
        self.world.change(machine, change)
    }

    fn directory_mut(&mut self, machine: usize) -> anyhow::Result<&mut Directory> {
        self.machines[machine].directory.as_mut().with_context(|| format!("machine {machine} has no cluster"))
    }

    pub(super) fn has_data(&self, machine: usize) -> bool {
        self.machines[machine].directory.as_ref().is_some_and(|directory| !directory.writes.is_empty())
    }

    pub(super) fn observation(&self, machine: usize) -> Option<&Observation> {
        self.observations.iter().find(|observation| observation.machine == machine)
    }
}
