//! One reconcile of a CronJob, without I/O.

use std::sync::Arc;
use std::time::Duration;

use jiff::{Timestamp, Zoned};
use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use trireme_client::{Object, events};

use super::timing::timing;
use crate::common::amounts::{time_remaining, to_len};
use crate::common::effects::PlannedEvent;
use crate::common::owner;
use crate::job::finished_condition;

const SCHEDULED_AT: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// The writes, in the order in which they must happen: a Job is in the status before it is pruned.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) status: CronJobStatus,
    pub(super) events: Vec<PlannedEvent>,
    pub(super) delete: Vec<Arc<Job>>,
    /// The new Job, and its scheduled time.
    pub(super) create: Option<(Job, Timestamp)>,
    pub(super) requeue: Option<Duration>,
}

/// `jobs` are the Jobs that the CronJob controls.
pub(super) fn plan(cron: &CronJob, jobs: &[Arc<Job>], now: Timestamp) -> Plan {
    let mut plan = Plan { status: cron.status.clone().unwrap_or_default(), ..Plan::default() };
    plan.recover(cron, jobs);
    plan.observe(jobs);
    for (condition, limit) in
        [("Complete", cron.spec.successful_jobs_history_limit), ("Failed", cron.spec.failed_jobs_history_limit)]
    {
        let mut history: Vec<_> = jobs
            .iter()
            .filter(|job| !job.is_deleting() && finished_condition(job).is_some_and(|c| c.type_ == condition))
            .collect();
        history.sort_by_key(|job| (job.status.as_ref().and_then(|status| status.start_time.clone()), job.key()));
        plan.delete.extend(history.into_iter().rev().skip(limit.map_or(usize::MAX, to_len)).cloned());
    }
    if !cron.is_deleting() && cron.spec.suspend != Some(true) {
        plan.schedule(cron, jobs, now);
    }
    plan
}

/// Adds a started Job to the status.
pub(super) fn record_start(status: &mut CronJobStatus, job: &Job, scheduled: Timestamp) {
    status.active.get_or_insert_default().push(events::reference(job));
    status.last_schedule_time = status.last_schedule_time.take().max(Some(Time(scheduled)));
}

impl Plan {
    fn is_active(&self, job: &Job) -> bool {
        self.status.active.iter().flatten().any(|active| active.uid == job.metadata.uid)
    }

    /// Records Jobs that a worker created just before it crashed.
    fn recover(&mut self, cron: &CronJob, jobs: &[Arc<Job>]) {
        let recorded = self.status.last_schedule_time.clone();
        for job in jobs {
            if let Some(time) =
                job.metadata.annotations.as_ref().and_then(|annotations| annotations.get(SCHEDULED_AT)?.parse().ok())
                && Some(Time(time)) > recorded
                && job.key().name == job_name(cron, time)
                && !self.is_active(job)
            {
                record_start(&mut self.status, job, time);
            }
        }
    }

    fn observe(&mut self, jobs: &[Arc<Job>]) {
        for active in self.status.active.take().into_iter().flatten() {
            let name = active.name.as_deref().unwrap_or_default();
            match jobs.iter().find(|job| job.metadata.uid == active.uid).map(|job| finished_condition(job)) {
                None => {
                    self.events.push(PlannedEvent::normal("MissingJob", format!("Active job went missing: {name}")))
                }
                Some(Some(condition)) => {
                    let message = format!("Saw completed job: {name}, condition: {}", condition.type_);
                    self.events.push(PlannedEvent::normal("SawCompletedJob", message));
                }
                Some(None) => self.status.active.get_or_insert_default().push(active),
            }
        }
        for job in jobs.iter().filter(|job| finished_condition(job).is_none() && !job.is_deleting()) {
            if !self.is_active(job) {
                let message = format!("Saw a job that the controller did not create or forgot: {}", job.key().name);
                self.events.push(PlannedEvent::warning("UnexpectedJob", message));
            }
        }
        let completions = jobs.iter().filter_map(|job| job.status.as_ref()?.completion_time.clone());
        self.status.last_successful_time = completions.chain(self.status.last_successful_time.take()).max();
    }

    fn schedule(&mut self, cron: &CronJob, jobs: &[Arc<Job>], now: Timestamp) {
        let timing = match timing(cron, self.status.last_schedule_time.as_ref().map(|time| time.0), now) {
            Ok(timing) => timing,
            Err(event) => return self.events.push(event),
        };
        self.requeue = timing.next.and_then(|next| time_remaining(next, 0, now));
        let Some(due) = timing.due else { return };
        if timing.too_many_missed {
            let message =
                "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.events.push(PlannedEvent::warning("TooManyMissedTimes", message));
        }
        let job = job_for(cron, &due);
        // `@every` can be due twice in one minute, and Job names have minute resolution.
        if jobs.iter().any(|existing| existing.metadata.name == job.metadata.name) {
            return;
        }
        let running: Vec<_> = jobs.iter().filter(|job| self.is_active(job)).cloned().collect();
        match cron.spec.concurrency_policy.as_deref() {
            Some("Forbid") if !running.is_empty() => {
                let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
                return self.events.push(PlannedEvent::normal("JobAlreadyActive", message));
            }
            Some("Replace") => self.delete.extend(running),
            _ => {}
        }
        self.create = Some((job, due.timestamp()));
    }
}

/// The name is derived from the scheduled time, so two attempts cannot start the same run twice.
fn job_name(cron: &CronJob, scheduled: Timestamp) -> String {
    format!("{}-{}", cron.key().name, scheduled.as_second() / 60)
}

fn job_for(cron: &CronJob, scheduled: &Zoned) -> Job {
    let template = cron.spec.job_template.clone();
    let ObjectMeta { labels, mut annotations, .. } = template.metadata.unwrap_or_default();
    let time = scheduled.strftime("%FT%T%:z").to_string().replace("+00:00", "Z");
    annotations.get_or_insert_default().insert(SCHEDULED_AT.to_owned(), time);
    let metadata = ObjectMeta {
        name: Some(job_name(cron, scheduled.timestamp())),
        labels,
        annotations,
        owner_references: Some(vec![owner::reference_to(cron)]),
        ..ObjectMeta::default()
    };
    Job { metadata, spec: template.spec, status: None }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn plan_at(time: &str, spec: &Value, jobs: &[Arc<Job>]) -> Plan {
        let cron = json!({"metadata": {"name": "c", "creationTimestamp": "2026-01-01T00:00:00Z"}, "spec": spec});
        plan(&serde_json::from_value(cron).unwrap(), jobs, format!("2026-01-{time}Z").parse().unwrap())
    }

    #[test]
    fn only_the_latest_missed_run_starts_and_only_within_its_deadline() {
        let mut spec = json!({"schedule": "0 * * * *", "timeZone": "Asia/Kolkata"});
        let plan = plan_at("09T10:40", &spec, &[]);
        assert_eq!(plan.create.unwrap().0.metadata.annotations.unwrap()[SCHEDULED_AT], "2026-01-09T16:00:00+05:30");
        assert_eq!((&*plan.events[0].reason, plan.requeue), ("TooManyMissedTimes", Some(Duration::from_mins(50))));
        spec["startingDeadlineSeconds"] = json!(300);
        assert!(plan_at("09T10:40", &spec, &[]).create.is_none());
        assert!(plan_at("09T10:34", &spec, &[]).create.is_some());
    }

    #[test]
    fn concurrency_policy_covers_jobs_missing_from_the_status() {
        for (policy, creates, deletes) in [("Allow", true, 0), ("Forbid", false, 0), ("Replace", true, 1)] {
            let spec = json!({"schedule": "@hourly", "concurrencyPolicy": policy});
            let jobs = [Arc::new(plan_at("01T01:00", &spec, &[]).create.unwrap().0)];
            assert!(plan_at("01T01:30", &spec, &jobs).create.is_none());
            let plan = plan_at("01T02:00", &spec, &jobs);
            assert_eq!((plan.create.is_some(), plan.delete.len()), (creates, deletes), "{policy}");
        }
    }
}
