//! Why a Pod is unschedulable, and the message that reports it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::framework::Rejection;

/// Why a Pod is unschedulable.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unschedulable {
    /// How many nodes there are.
    pub(crate) nodes: usize,
    /// The reason for rejecting all nodes, if it does not depend on the node.
    pub(crate) refusal: Option<String>,
    /// Why each evaluated node was rejected, by name.
    pub(crate) rejections: BTreeMap<String, Rejection>,
    /// Why the remaining nodes were not evaluated.
    pub(crate) absent: Option<String>,
    /// The plugins that rejected the Pod. An event that helps one of them requeues it.
    pub(crate) plugins: BTreeSet<&'static str>,
    /// The outcome of preemption, as text.
    pub(crate) preemption: String,
}

// === impl Unschedulable ===

impl Unschedulable {
    pub(crate) fn rejected_in_pre_filter(nodes: usize, reason: String, plugin: &'static str) -> Self {
        // Kubernetes appends this to every PreFilter rejection, from a PostFilter plugin that misses its cycle state.
        let preemption = "not found".to_owned();
        Self { nodes, refusal: Some(reason), plugins: BTreeSet::from([plugin]), preemption, ..Self::default() }
    }

    pub(crate) fn no_feasible_node(
        nodes: usize,
        rejected: BTreeMap<String, (&'static str, Rejection)>,
        narrowed_by: &[&'static str],
    ) -> Self {
        let mut plugins: BTreeSet<&'static str> = rejected.values().map(|(plugin, _)| *plugin).collect();
        plugins.extend(narrowed_by);
        let absent =
            (!narrowed_by.is_empty()).then(|| format!("node(s) didn't satisfy plugin(s) [{}]", narrowed_by.join(" ")));
        let rejections = rejected.into_iter().map(|(node, (_, rejection))| (node, rejection)).collect();
        Self { nodes, rejections, absent, plugins, ..Self::default() }
    }

    /// Whether there is no node at all.
    pub(crate) fn no_nodes(&self) -> bool {
        self.nodes == 0
    }

    /// The number of nodes per reason, as the message lists them.
    fn histogram(&self) -> Vec<String> {
        let mut reasons: BTreeMap<&str, usize> = BTreeMap::new();
        for reason in self.rejections.values().flat_map(|rejection| &rejection.reasons) {
            *reasons.entry(reason).or_default() += 1;
        }
        if let Some(absent) = self.absent.as_deref().filter(|_| self.rejections.len() < self.nodes) {
            *reasons.entry(absent).or_default() += self.nodes - self.rejections.len();
        }
        let mut entries: Vec<String> = reasons.into_iter().map(|(reason, count)| format!("{count} {reason}")).collect();
        entries.sort_unstable();
        entries
    }
}

impl fmt::Display for Unschedulable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.no_nodes() {
            return f.write_str("no nodes available to schedule pods");
        }
        write!(f, "0/{} nodes are available:", self.nodes)?;
        match &self.refusal {
            Some(reason) => write!(f, " {reason}.")?,
            None => {
                let reasons = self.histogram();
                if !reasons.is_empty() {
                    write!(f, " {}.", reasons.join(", "))?;
                }
            }
        }
        if !self.preemption.is_empty() {
            write!(f, " {}", self.preemption)?;
        }
        Ok(())
    }
}
