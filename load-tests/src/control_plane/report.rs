//! The resources that each phase used, as Markdown tables.

use std::{fmt, time::Duration};

use super::{
    Size,
    cluster::{COMPONENTS, Side},
};
use crate::{cpu, memory::Memory};

/// The phases of a run, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The Nodes and their Leases are created.
    Register,
    /// The controllers make the remaining nodes schedulable.
    Untaint,
    /// Only heartbeats, before the Deployments exist.
    Empty,
    /// From the first Deployment until the last Pod is bound.
    Create,
    /// From the first Pod's status update until all EndpointSlices are complete. Only with Services.
    Expose,
    /// Only heartbeats, with all Pods.
    Hold,
    /// From the namespace's deletion until it is removed.
    Delete,
    /// Only heartbeats, after the store was compacted.
    Compacted,
}

/// The results of one side at one size.
pub(super) struct Run {
    pub(super) side: Side,
    pub(super) size: Size,
    /// The phases that finished.
    pub(super) phases: Vec<(Phase, Usage)>,
}

/// The results of one phase.
#[derive(Default)]
pub(super) struct Usage {
    pub(super) seconds: f64,
    pub(super) components: Vec<Component>,
    pub(super) slowest_p99: Option<Duration>,
    /// The number of store revisions; `None` if the API server did not respond.
    pub(super) writes: Option<i64>,
    /// Each component's MiB when their sum was highest.
    pub(super) highest_mib: Vec<f64>,
    pub(super) missed_renewals: usize,
    pub(super) failed_probes: usize,
    /// At the end of the phase; `None` if the API server did not respond.
    pub(super) not_ready_nodes: Option<usize>,
}

/// The resource usage of one process.
pub(super) struct Component {
    cpu_seconds: f64,
    resident_mib: f64,
    /// The peak since the process started.
    peak_mib: f64,
}

/// The usage of these processes so far.
pub(super) fn sample_components(pids: &[i32]) -> anyhow::Result<Vec<Component>> {
    let sample = |pid| {
        let (cpu_seconds, resident_mib) = (cpu::process_seconds(&[pid])?, Memory::of(pid)?.resident);
        Ok(Component { cpu_seconds, resident_mib, peak_mib: Memory::peak(pid)? })
    };
    pids.iter().copied().map(sample).collect()
}

/// The CPU time between two samples, with the memory of the second.
pub(super) fn delta(before: Vec<Component>, now: Vec<Component>) -> Vec<Component> {
    let pairs = before.into_iter().zip(now);
    pairs.map(|(before, now)| Component { cpu_seconds: now.cpu_seconds - before.cpu_seconds, ..now }).collect()
}

/// The caption and the header of a run's table, which has a row for each phase.
pub(super) fn header(side: Side, size: Size) -> String {
    format!(
        "\n{side}, {size}. Totals are broken down as {}.\n\n\
         | phase | seconds | writes | CPU seconds | final MiB | highest sum, MiB | cumulative peak MiB | p99, ms | \
         missed renewals | failed probes | NotReady nodes |\n\
         |---|---|---|---|---|---|---|---|---|---|---|",
        COMPONENTS.join(" + ")
    )
}

/// The highest sum of the components' resident memory in any of these phases.
pub(super) fn highest_memory(phases: &[(Phase, Usage)]) -> String {
    let sum = |usage: &Usage| usage.highest_mib.iter().sum::<f64>();
    let Some((phase, usage)) = phases.iter().max_by(|a, b| sum(&a.1).total_cmp(&sum(&b.1))) else {
        return String::new();
    };
    format!("Highest sum of resident memory: {} MiB, in the phase \"{phase}\".", breakdown(0, &usage.highest_mib))
}

/// Compares each of Trireme's runs with its first, and with Kubernetes at the same size.
pub(super) fn comparison(runs: &[Run]) -> String {
    let mut table = "| Trireme | time vs. first size | CPU vs. first size | time, Kubernetes / Trireme | \
                     CPU, Kubernetes / Trireme |\n|---|---|---|---|---|\n"
        .to_owned();
    let runs_of = |side| runs.iter().filter(move |run| run.side == side);
    for phase in [Phase::Create, Phase::Delete] {
        for run in runs_of(Side::Trireme) {
            let upstream = runs_of(Side::Kubernetes).find(|upstream| upstream.size == run.size);
            let growth = ratios(phase, Some(run), runs_of(Side::Trireme).next());
            table += &format!("| {phase}, {} | {growth} | {} |\n", run.size, ratios(phase, upstream, Some(run)));
        }
    }
    table
}

/// Two cells: the ratios of two runs' time and CPU time in a phase. They are empty if a run is missing.
fn ratios(phase: Phase, dividend: Option<&Run>, divisor: Option<&Run>) -> String {
    let cost = |run: Option<&Run>| {
        let (_, usage) = run?.phases.iter().find(|(other, _)| *other == phase)?;
        Some((usage.seconds, usage.components.iter().map(|component| component.cpu_seconds).sum::<f64>()))
    };
    let cells = cost(dividend).zip(cost(divisor)).map(|(a, b)| format!("{:.2} | {:.2}", a.0 / b.0, a.1 / b.1));
    cells.unwrap_or_else(|| "|".to_owned())
}

/// Formats a sum, followed by each component's part.
fn breakdown(decimals: usize, values: &[f64]) -> String {
    let parts: Vec<String> = values.iter().map(|value| format!("{value:.decimals$}")).collect();
    cell((!parts.is_empty()).then(|| format!("{:.decimals$} ({})", values.iter().sum::<f64>(), parts.join(" + "))))
}

/// Empty for a value that was not measured.
fn cell(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

impl Usage {
    fn breakdown(&self, decimals: usize, value: fn(&Component) -> f64) -> String {
        breakdown(decimals, &Vec::from_iter(self.components.iter().map(value)))
    }
}

/// The cells of a phase's row, after its name.
impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cpu = self.breakdown(1, |component| component.cpu_seconds);
        let resident = self.breakdown(0, |component| component.resident_mib);
        let peak = self.breakdown(0, |component| component.peak_mib);
        let (highest, p99) = (breakdown(0, &self.highest_mib), cell(self.slowest_p99.map(|p99| p99.as_millis())));
        write!(f, "{:.1} | {} | {cpu} | {resident} | {highest} | {peak} | {p99}", self.seconds, cell(self.writes))?;
        write!(f, " | {} | {} | {}", self.missed_renewals, self.failed_probes, cell(self.not_ready_nodes))
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Register => "register nodes",
            Self::Untaint => "untaint nodes",
            Self::Empty => "idle before",
            Self::Create => "create and bind",
            Self::Expose => "ready Pods, create Services",
            Self::Hold => "idle with Pods",
            Self::Delete => "delete namespace",
            Self::Compacted => "idle after compaction",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(side: Side, pods: usize, seconds: f64, cpu_seconds: f64) -> Run {
        let components = vec![Component { cpu_seconds, resident_mib: 0.0, peak_mib: 0.0 }];
        let usage = Usage { seconds, components, ..Usage::default() };
        Run { side, size: Size { pods, nodes: 1, services: 0 }, phases: vec![(Phase::Create, usage)] }
    }

    #[test]
    fn runs_are_compared_with_the_first_size_and_with_kubernetes() {
        let runs = [
            run(Side::Trireme, 5, 1.0, 2.0),
            run(Side::Trireme, 50, 11.0, 24.0),
            run(Side::Kubernetes, 50, 33.0, 96.0),
        ];
        let table = comparison(&runs);
        let expected = [
            "| create and bind, 5 Pods on 1 nodes | 1.00 | 1.00 | | |",
            "| create and bind, 50 Pods on 1 nodes | 11.00 | 12.00 | 3.00 | 4.00 |",
        ];
        assert_eq!(table.lines().skip(2).take(2).collect::<Vec<_>>(), expected);
    }
}
