//! Who gives signs of life: scheduler and controllers by the Leases of their leaders, proxies and DNS servers by their own.

use jiff::Timestamp;

use crate::facts::Facts;
use crate::object::Object;

/// Where the Leases of components lie.
const NAMESPACE: &str = "kube-system";
/// The label of Trireme's own Leases, which says what each is for.
const ROLE: &str = "trireme.dev/lease";
/// Seconds that a renewal may be late before its holder counts as silent.
const SLACK: i64 = 3;

/// A component that elects a leader.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Leader {
    Scheduler,
    Controllers,
}

/// Whether somebody does the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// A leader renews its Lease.
    Alive,
    /// Nobody has since then.
    Silent(Option<Timestamp>),
    /// There is no Lease, or the caller may not see it.
    Unknown,
}

impl Leader {
    fn names(self) -> [&'static str; 2] {
        match self {
            Self::Scheduler => ["kube-scheduler", "trireme-scheduler"],
            Self::Controllers => ["kube-controller-manager", "trireme-controllers"],
        }
    }

    /// Whether it leads.
    pub(crate) fn standing(self, facts: &Facts) -> Standing {
        // One of Trireme's says only how many shards there are.
        let is = |lease: &&Object| {
            self.names().iter().any(|name| lease.name().starts_with(name)) && lease.label(ROLE) != "shards"
        };
        let records = leases(facts).filter(is);
        let all: Vec<Standing> = records.map(|record| held(facts, record)).collect();
        if all.contains(&Standing::Alive) {
            return Standing::Alive;
        }
        let last = |one: &Standing| if let Standing::Silent(at) = one { Some(*at) } else { None };
        all.iter().filter_map(last).max().map_or(Standing::Unknown, Standing::Silent)
    }

    /// Since when nobody leads, in words to end a sentence with.
    pub(crate) fn silence(self, facts: &Facts) -> String {
        match self.standing(facts) {
            Standing::Silent(at) => format!("; its leader has not renewed its lease{}", crate::words::since(at)),
            Standing::Alive | Standing::Unknown => String::new(),
        }
    }
}

/// Whether the cluster's controllers are Trireme's alone.
pub(crate) fn controllers_are_triremes(facts: &Facts) -> bool {
    let [stock, own] = Leader::Controllers.names();
    let has = |name: &str| leases(facts).any(|lease| lease.name().starts_with(name));
    has(own) && !has(stock)
}

fn leases(facts: &Facts) -> impl Iterator<Item = &Object> {
    facts.all("Lease").filter(|lease| lease.namespace() == NAMESPACE)
}

/// Whether the holder of a leader's Lease lives. Trireme's workers renew a Lease of their own, not the record.
fn held(facts: &Facts, record: &Object) -> Standing {
    let holder = record.text("/spec/holderIdentity");
    if holder.is_empty() {
        return Standing::Silent(record.time("/spec/renewTime"));
    }
    let is_worker = |lease: &&Object| lease.label(ROLE) == "worker" && lease.text("/spec/holderIdentity") == holder;
    let worker = leases(facts).find(is_worker);
    if is_fresh(facts, worker.unwrap_or(record)) {
        return Standing::Alive;
    }
    // A worker that ended in order has taken its Lease away; the record says when it began.
    let last = worker.or(Some(record).filter(|record| record.label(ROLE).is_empty()));
    Standing::Silent(last.and_then(|lease| lease.time("/spec/renewTime")))
}

/// Whether the Lease was renewed within its duration.
fn is_fresh(facts: &Facts, lease: &Object) -> bool {
    let duration = lease.number("/spec/leaseDurationSeconds").unwrap_or(15);
    lease.time("/spec/renewTime").is_some_and(|at| facts.age(at) <= duration + SLACK)
}

/// Those that tell how far they have followed the API.
pub(crate) fn followers<'a>(facts: &'a Facts, role: &'a str) -> impl Iterator<Item = &'a Object> {
    leases(facts).filter(move |lease| lease.label(ROLE) == role)
}

/// What is wrong with one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lag {
    /// It gives no sign of life since then.
    Silent(Option<Timestamp>),
    /// It has not done yet what changed then.
    Behind(Timestamp),
}

/// What changed less than this before a renewal may still be under way.
const UNDER_WAY: i64 = 5;
/// Within this time a follower that is well has said that it has a change.
const TOLD: i64 = 20;

/// Whether a follower has what these objects are now.
pub(crate) fn lag(facts: &Facts, lease: &Object, objects: &[&Object]) -> Option<Lag> {
    let renewed = lease.time("/spec/renewTime");
    if !is_fresh(facts, lease) {
        return Some(Lag::Silent(renewed));
    }
    let synced: i64 = lease.annotation("trireme.dev/synced-revision").parse().ok()?;
    let missing = objects.iter().filter(|object| object.revision().is_some_and(|revision| revision > synced));
    let changed = missing.filter_map(|object| object.written()).min()?;
    let is_late = renewed?.duration_since(changed).as_secs() > UNDER_WAY || facts.age(changed) > TOLD;
    is_late.then_some(Lag::Behind(changed))
}
