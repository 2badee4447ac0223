//! The last state in which a failing neighborhood is known to have worked. Only differences from it are suspects.
//!
//! Each object has its own last good version, because a change takes effect at once, with a rollout, or only when a Pod
//! next starts.

use jiff::{SignedDuration, Timestamp};

use crate::model::history::{Action, History, Write};
use crate::model::{Facts, Object, Subject, readiness, references};
use crate::report::changes::Edit;
use crate::report::examination::Examination;
use crate::rules::{ingress, service};

/// A request can still succeed this long after a change, and on an old Pod this long after a rollout.
const IN_FLIGHT: SignedDuration = SignedDuration::from_secs(3);
const DRAINING: SignedDuration = SignedDuration::from_secs(8);
/// How late a probe, or a log without reports of success, may show a fault.
const DETECTION: SignedDuration = SignedDuration::from_secs(30);
/// The changes that begin a rollout may be spread over this time.
const ONE_ROLLOUT: SignedDuration = SignedDuration::from_secs(10);
/// The kubelet reports a crash loop only after a restart, and considers it over when a container has run this long.
const FIRST_RESTARTS: SignedDuration = SignedDuration::from_secs(20);
const STABLE: SignedDuration = SignedDuration::from_mins(10);
/// How long a mounted file may take to be updated, and an old Pod to stop serving.
const LAG: SignedDuration = SignedDuration::from_mins(2);

pub(super) struct Baseline<'a, 'm> {
    facts: &'a Facts,
    neighborhood: &'m [&'m Examination<'a>],
    /// Those whose failure dates the fault.
    witnesses: Vec<&'m Examination<'a>>,
    /// `None` if none of them has both worked and failed.
    pub(super) span: Option<Span>,
}

/// The last time of working.
#[derive(Clone, Copy)]
pub(super) struct Span {
    /// When the Pods that then worked had started.
    pub(super) start: Timestamp,
    /// The last time at which it is known to have worked.
    until: Timestamp,
    /// The rollouts that had ended by then are known to be good.
    settled: Timestamp,
    /// When it is first known not to have worked.
    broken: Timestamp,
    /// What was changed after this did not begin the fault.
    pub(super) onset: Timestamp,
}

impl Span {
    /// The period of a workload's last good Pods.
    fn last_period(&self, facts: &Facts, workload: &Object) -> Option<readiness::Period> {
        [self.settled, self.until].into_iter().find_map(|time| readiness::last_period(facts, workload, time))
    }
}

impl<'a, 'm> Baseline<'a, 'm> {
    pub(super) fn new(
        facts: &'a Facts,
        neighborhood: &'m [&'m Examination<'a>],
        witnesses: Vec<&'m Examination<'a>>,
    ) -> Self {
        let has_routine =
            witnesses.iter().any(|it| it.recurring().is_some_and(|(log, _)| log.last_routine().is_some()));
        let delay = if has_routine { SignedDuration::ZERO } else { DETECTION };
        let spans = witnesses.iter().filter_map(|it| of_log(it, delay).or_else(|| of_readiness(facts, it, delay)));
        let span =
            spans.reduce(|a, b| Span { start: a.start.min(b.start), ..std::cmp::min_by_key(a, b, |it| it.broken) });
        Self { facts, neighborhood, witnesses, span }
    }

    /// How an object differs from its last good version.
    pub(super) fn difference(&self, history: &History<'a>) -> Option<Edit<'a>> {
        let writes = Edit::writes(self.facts, history);
        let unproven = match self.span {
            Some(span) => {
                let since = self.good_until(&history.object, span, writes.last()?)?;
                let deletion = writes.last().filter(|write| write.action == Action::Deleted);
                deletion.into_iter().chain(&writes).find(|write| write.time >= since)
            }
            None => None,
        };
        match unproven {
            Some(first) => Edit::since(self.facts, history, first),
            None => {
                let write = self.latent(history, &writes)?;
                // A write that only puts the previous one back is no difference.
                let previous = writes.iter().rfind(|it| it.revision < write.revision && it.action == Action::Updated);
                previous.map_or(Some(()), |it| Edit::since(self.facts, history, it).map(drop))?;
                Some(Edit { is_latent: true, ..Edit::since(self.facts, history, write)? })
            }
        }
    }

    /// The last time at which the object was as the Pods that worked had it. `None` if it cannot have had an effect.
    fn good_until(&self, object: &Subject, span: Span, last: &Write) -> Option<Timestamp> {
        // Its status need not be read if it has not been changed lately.
        let workload = self.facts.get(object).filter(|it| it.is_workload() && last.time >= span.start - LAG);
        if let Some(workload) = workload {
            let period = span.last_period(self.facts, workload)?;
            return Some(period.end.min((span.until - IN_FLIGHT).max(period.start)));
        }
        let mut until = span.until - IN_FLIGHT;
        let mut is_read = None;
        for member in self.neighborhood {
            let Some(reads_again) = reads(member.sample, object) else { continue };
            let period = span.last_period(self.facts, member.workload);
            let has_restarted = period.is_none_or(|period| !member.has_run_since(period.start));
            until = period.filter(|_| has_restarted).map_or(until, |period| period.start.min(until));
            is_read = is_read.max(Some(has_restarted || reads_again));
        }
        (is_read != Some(false)).then_some(until)
    }

    /// A change after which all went on working, but which may only now have been put to use.
    fn latent<'w>(&self, history: &History<'a>, writes: &[&'w Write]) -> Option<&'w Write> {
        let object = &history.object;
        let is_loaded = matches!(object.kind.as_str(), "ConfigMap" | "Secret")
            || self.facts.get(object).is_some_and(Object::is_workload);
        let is_recent = |write: &&&Write| {
            self.span.is_none_or(|span| write.time >= if is_loaded { span.until - LAG } else { span.start })
        };
        let had_worked = |write: &&&Write| {
            let was_ready = |member: &&Examination<'_>| {
                readiness::last_period(self.facts, member.workload, write.time).is_some_and(|it| it.end >= write.time)
            };
            let is_sound = !matches!(object.kind.as_str(), "Service" | "Ingress")
                || history.before(write).is_some_and(|version| !self.has_fault(version));
            is_sound && (self.span.is_some() || self.witnesses.is_empty() || self.witnesses.iter().any(was_ready))
        };
        writes.iter().rev().take(3).take_while(is_recent).find(had_worked).copied()
    }

    fn has_fault(&self, version: &Object) -> bool {
        match version.kind() {
            "Service" => service::diagnose_spec(self.facts, version).is_some(),
            _ => ingress::diagnose(self.facts, version).is_some(),
        }
    }
}

/// If the Pod uses the object, whether it sees a change without a restart.
fn reads(pod: &Object, object: &Subject) -> Option<bool> {
    let is_account = object.kind == "ServiceAccount" && pod.pod_spec()["serviceAccountName"] == *object.name;
    let references = references::of_pod(pod).into_iter().filter(|it| it.subject() == *object);
    references.map(|it| it.read_once_by.is_none()).chain(is_account.then_some(true)).max()
}

fn of_log(member: &Examination<'_>, delay: SignedDuration) -> Option<Span> {
    let (log, onset) = member.recurring()?;
    let start = log.started()?;
    let was_quiet = log.has_onset && onset.duration_since(start) > DETECTION;
    let until = log.last_routine().or(was_quiet.then(|| onset - delay))?;
    Some(Span { start, until, settled: until - DRAINING, broken: onset, onset })
}

fn of_readiness(facts: &Facts, member: &Examination<'_>, delay: SignedDuration) -> Option<Span> {
    let failed = member.fault()?.since.unwrap_or(facts.now);
    let created = member.sample.creation_timestamp().filter(|_| !member.sample.is_workload()).unwrap_or(failed);
    // A container whose first run was no longer than its later ones has never worked, although it may have been ready.
    let last_run = member.sample.container_statuses().filter_map(run_time).max();
    let has_never_worked =
        last_run.is_some_and(|run| failed.duration_since(created) <= (run * 3 + FIRST_RESTARTS).min(STABLE));
    let period = readiness::last_period(facts, member.workload, if has_never_worked { created } else { failed })?;
    let end = period.end.min(failed);
    let (until, onset) = match period.ended_in_failure {
        true => ((end - delay).max(period.start + IN_FLIGHT), end),
        false if last_run >= Some(ONE_ROLLOUT) => (end, failed),
        false => (end, end + ONE_ROLLOUT),
    };
    Some(Span { start: period.start, until, settled: until, broken: end, onset })
}

/// The length of a container's last run that has ended.
fn run_time(status: &serde_json::Value) -> Option<SignedDuration> {
    let exit =
        ["state", "lastState"].map(|state| &status[state]["terminated"]).into_iter().find(|it| it.is_object())?;
    let time = |field: &str| exit[field].as_str()?.parse::<Timestamp>().ok();
    let is_done = exit["exitCode"] == 0 && status["restartCount"] == 0;
    (!is_done).then(|| {
        time("finishedAt").zip(time("startedAt")).map(|(end, start)| end.duration_since(start)).unwrap_or_default()
    })
}
