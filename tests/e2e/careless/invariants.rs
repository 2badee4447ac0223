//! What must hold after every step:
//!
//! - Of two histories that can reach each other, only the later one accepts writes.
//! - An acknowledged write survives, unless a command said that it would not.
//! - A machine that says Healthy accepts writes, and so does every machine that it lists.

use anyhow::{Context as _, ensure};
use trireme_testkit::poll;

use super::{
    operator::{Directory, Operator},
    world::{MACHINES, Observation, World, address, machine_at},
};

impl<W: World> Operator<W> {
    /// A lost write fails at once. The machines get time to meet, and `status` gets time to notice a fault.
    pub(super) fn check(&mut self) -> anyhow::Result<()> {
        poll::until("the invariants", W::TIMEOUT, || {
            let observed = self.observe();
            if observed.is_ok() {
                self.check_one_cluster()?;
                self.check_health()?;
            }
            Ok(observed)
        })?
    }

    /// Writes through every machine, and checks that the acknowledged writes have survived.
    fn observe(&mut self) -> anyhow::Result<()> {
        let machines = MACHINES.filter(|it| self.machines[*it].is_on && self.machines[*it].directory.is_some());
        self.counter += MACHINES.end;
        self.observations = self.world.observe(&Vec::from_iter(machines), self.counter)?;
        for Observation { machine, members, .. } in self.observations.iter().filter(|it| it.accepted_write) {
            let directory = self.machines[*machine].directory.as_mut().context("no cluster")?;
            directory.is_member = true;
            directory.peers = members.iter().filter(|member| member.responds()).map(|member| member.address).collect();
            self.histories[directory.history].writes.insert(self.counter + machine);
        }
        for Observation { machine, writes, .. } in &self.observations {
            let (Some(writes), Some(directory)) = (writes, &mut self.machines[*machine].directory) else { continue };
            let acknowledged = &self.histories[directory.history].writes;
            let lost = acknowledged - writes;
            ensure!(lost.is_empty(), "machine {machine} lacks the acknowledged writes {lost:?}");
            directory.writes.clone_from(acknowledged);
        }
        Ok(())
    }

    /// Of two histories that reach each other, only the later one accepts writes. A rotation locks the holders of
    /// the old keys out, so after one that holds only for the machines that the later history has left behind.
    fn check_one_cluster(&self) -> anyhow::Result<()> {
        for writer in self.observations.iter().filter(|it| it.accepted_write) {
            for other in self.observations.iter().filter(|it| it.status != "Stopped") {
                let [own, theirs] = [writer, other].map(|it| self.directory(it.machine));
                let [history, their_history] = [own, theirs].map(|it| &self.histories[it.history]);
                let is_newer = their_history.generation > history.generation;
                let address = address(writer.machine, self.machines[writer.machine].has_moved);
                // The holder of the virtual address brings them together.
                let mut holders = self.observations.iter().filter(|it| self.can_reach(writer.machine, it.machine));
                let has_keys = holders.all(|it| it.status == "Stopped" || self.directory(it.machine).keys == own.keys)
                    || is_newer && theirs.left_behind.contains(&(address, own.keys));
                if !self.can_reach(writer.machine, other.machine)
                    || !has_keys
                    || history.is_copy
                    || their_history.is_copy
                {
                    continue;
                }
                let must_stop = is_newer || theirs.is_member && their_history.rank() > history.rank();
                let is_split = other.writes.as_ref().is_some_and(|it| !it.contains(&(self.counter + writer.machine)));
                ensure!(
                    !must_stop && !is_split,
                    "machine {} accepts writes, although it reaches machine {} with another history",
                    writer.machine,
                    other.machine
                );
            }
        }
        Ok(())
    }

    /// A machine that says Healthy accepts writes, and so does every machine that it lists, in the same history.
    fn check_health(&self) -> anyhow::Result<()> {
        for Observation { machine, members, .. } in self.observations.iter().filter(|it| it.status == "Healthy") {
            for other in members.iter().map(|member| machine_at(member.address)).chain([*machine]) {
                let is_serving = self.observation(other).is_some_and(|it| it.accepted_write);
                ensure!(
                    is_serving
                        && self.can_reach(*machine, other)
                        && self.directory(other).history == self.directory(*machine).history,
                    "machine {machine} says Healthy, but machine {other} does not serve its cluster"
                );
            }
        }
        Ok(())
    }

    pub(super) fn can_reach(&self, a: usize, b: usize) -> bool {
        self.machines[a].is_cut_off == self.machines[b].is_cut_off
    }

    /// The state directory of a machine that was observed.
    pub(super) fn directory(&self, machine: usize) -> &Directory {
        self.machines[machine].directory.as_ref().unwrap()
    }
}
