//! Leader election by a single Lease, for API servers that do not support fences.
//!
//! Workers that use the gRPC endpoint of the same server hold fenced shard leases and ignore this Lease, so this worker
//! stands by while any of them exists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use tokio::time::Instant;

use super::api_records::ApiRecords;
use super::encoding::{NAMESPACE, duration, seconds};
use super::expiry::ExpiryTracker;
use super::holdings::Term;
use super::id::LeaseId;
use super::overview::Observation;
use super::protocol::{Protocol, Shared, Trigger};
use super::record::{GroupSnapshot, Heartbeat, Layout, Record, RecordStore as _};
use super::settings::{RecordNames, Settings};
use crate::api::Api;
use crate::client::Client;
use crate::error::Error;
use crate::object::Object;
use crate::params::PostParams;

pub(super) struct Election {
    leases: Api<Lease>,
    /// The Leases of workers that use fences.
    fenced_records: ApiRecords,
    settings: Settings,
    identity: Arc<str>,
    shared: Shared,
    /// The record as last written while held.
    record: Option<Lease>,
    /// Set while the Lease is held.
    term: Option<Term>,
    /// When the last successful renewal was sent.
    renewed_at: Instant,
    next_poll: Instant,
    expiry_tracker: ExpiryTracker,
}

#[async_trait::async_trait]
impl Protocol for Election {
    async fn step(&mut self, trigger: Trigger) {
        if trigger != Trigger::Shutdown {
            return self.poll().await;
        }
        if tokio::time::timeout(Duration::from_secs(2), self.release()).await.is_err() {
            tracing::debug!(lease = self.name(), "timed out releasing the leader lease");
        }
    }

    fn next_trigger(&self) -> BoxFuture<'static, Trigger> {
        self.shared.wait_for_trigger(self.next_poll, std::future::pending())
    }
}

impl Election {
    pub(super) fn new(client: &Client, settings: Settings, identity: Arc<str>, shared: Shared) -> Self {
        if let RecordNames::Shards(group) = &settings.names {
            tracing::info!(group, "the API server does not fence writes: one worker leads, the others stand by");
        }
        Self {
            leases: client.namespaced(NAMESPACE),
            fenced_records: ApiRecords::new(client, &settings, Arc::default()),
            identity,
            shared,
            record: None,
            term: None,
            renewed_at: Instant::now(),
            next_poll: Instant::now(),
            expiry_tracker: ExpiryTracker::new(settings.duration),
            settings,
        }
    }

    fn name(&self) -> &str {
        self.settings.names.group()
    }

    async fn poll(&mut self) {
        let (started, interval) = (Instant::now(), self.settings.duration / 5);
        let timeout = interval.max(Duration::from_millis(500));
        let failure = match tokio::time::timeout(timeout, self.try_acquire_or_renew()).await {
            Ok(result) => result.err(),
            Err(_) => Some(Error::disconnected("request timed out")),
        };
        if let Some(error) = failure {
            tracing::debug!(lease = self.name(), %error, "leader election round failed");
        }
        // Step down well before another worker may take over.
        if self.renewed_at.elapsed() > self.settings.duration * 2 / 3 {
            self.step_down("failed to renew lease");
        }
        // A standby polls often enough that one late response does not restart its expiry timer.
        self.next_poll = started + if self.term.is_some() { interval } else { interval / 2 };
    }

    async fn try_acquire_or_renew(&mut self) -> Result<(), Error> {
        let sent_at = Instant::now();
        let (record, fenced_workers) = tokio::try_join!(self.leases.get_opt(self.name()), self.fenced_workers())?;
        self.publish_overview(record.as_ref());
        let mut others = fenced_workers.clone();
        if let Some(holder) = holder(record.as_ref()).filter(|holder| **holder != *self.identity) {
            self.step_down("another worker holds it");
            others.entry(holder).or_insert_with(|| record.as_ref().map(heartbeat_of).unwrap_or_default());
        }
        self.expiry_tracker.observe(&others, sent_at, Instant::now());
        if others.keys().any(|other| !self.expiry_tracker.is_expired(other)) {
            self.step_down("another worker is active");
            return Ok(());
        }
        for (worker, heartbeat) in &fenced_workers {
            self.fenced_records.delete_worker(worker, heartbeat.revision).await?;
        }
        let next = self.next_record(record.as_ref());
        let written = match record {
            Some(_) => self.leases.update(&PostParams::default(), &next).await?,
            None => self.leases.create(&PostParams::default(), &next).await?,
        };
        self.renewed_at = sent_at;
        if self.term.is_none() {
            // The record changes with every renewal, so the epoch is the revision of the first write.
            let epoch = written.revision();
            tracing::info!(lease = self.name(), identity = %self.identity, epoch, "acquired the leader lease");
            self.term = Some(Term::new(epoch, Layout::Whole));
            self.publish();
        }
        self.record = Some(written);
        Ok(())
    }

    /// The workers of the same group that use fences.
    async fn fenced_workers(&self) -> Result<BTreeMap<Arc<str>, Heartbeat>, Error> {
        match self.fenced_records.list_without_watch().await {
            // A worker that may not list Leases is on another API server, which has no such workers.
            Err(error) if error.code() == Some(403) => Ok(BTreeMap::new()),
            result => result.map(|snapshot| snapshot.workers),
        }
    }

    /// The record as this worker writes it.
    fn next_record(&self, previous: Option<&Lease>) -> Lease {
        let now = Some(MicroTime(self.settings.clock.now()));
        let mut lease = previous.cloned().unwrap_or_else(|| Lease {
            metadata: ObjectMeta {
                name: Some(self.name().to_owned()),
                namespace: Some(NAMESPACE.to_owned()),
                ..ObjectMeta::default()
            },
            spec: None,
        });
        lease.metadata.managed_fields = None;
        let is_transition = holder(previous).as_deref() != Some(&*self.identity);
        let spec = lease.spec.get_or_insert_default();
        if is_transition {
            spec.acquire_time.clone_from(&now);
            spec.lease_transitions =
                Some(spec.lease_transitions.map_or(0, |transitions| transitions.saturating_add(1)));
        }
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.identity.to_string()),
            lease_duration_seconds: Some(seconds(self.settings.duration)),
            renew_time: now,
            ..spec.clone()
        });
        lease
    }

    fn publish(&self) {
        self.shared.publish(1, self.term.iter().map(|term| (LeaseId::of_shard(0), term.clone())).collect());
    }

    fn step_down(&mut self, reason: &str) {
        self.record = None;
        if self.term.take().is_some() {
            self.publish();
            tracing::warn!(lease = self.name(), reason, "lost the leader lease; pausing");
        }
    }

    fn publish_overview(&self, lease: Option<&Lease>) {
        let mut snapshot = GroupSnapshot { shards: Some(1), ..GroupSnapshot::default() };
        if let (Some(lease), Some(holder)) = (lease, holder(lease)) {
            let spec = lease.spec.clone().unwrap_or_default();
            let record = Record {
                holder: holder.clone(),
                epoch: lease.revision(),
                acquired_at: spec.acquire_time.map(|time| time.0),
                layout: Layout::Whole,
                keys: 0,
                transitions: spec.lease_transitions.unwrap_or_default(),
            };
            snapshot.records.insert(LeaseId::of_shard(0), record);
            snapshot.workers.insert(holder, heartbeat_of(lease));
        }
        let last_renewed = |worker: &Arc<str>| Some((worker.clone(), self.expiry_tracker.last_renewed(worker)?));
        let last_renewed: BTreeMap<_, _> = snapshot.workers.keys().filter_map(last_renewed).collect();
        self.shared.overview.send_replace(Arc::new(Observation {
            shards: 1,
            snapshot: Arc::new(snapshot),
            last_renewed,
        }));
    }

    /// Clears the record's holder once all work has finished.
    async fn release(&mut self) {
        if let Some(mut term) = self.term.take() {
            term.start_draining();
            self.shared.publish(1, BTreeMap::from([(LeaseId::of_shard(0), term.clone())]));
            let _ = tokio::time::timeout(Duration::from_secs(1), term.drained()).await;
            self.publish();
        }
        if let Some(mut record) = self.record.take() {
            record.metadata.managed_fields = None;
            let spec = record.spec.get_or_insert_default();
            spec.holder_identity = Some(String::new());
            spec.lease_duration_seconds = Some(1);
            spec.renew_time = Some(MicroTime(self.settings.clock.now()));
            let _ = self.leases.update(&PostParams::default(), &record).await;
        }
    }
}

/// Interprets a record as its holder's heartbeat.
fn heartbeat_of(record: &Lease) -> Heartbeat {
    let duration = duration(record.spec.as_ref().and_then(|spec| spec.lease_duration_seconds));
    Heartbeat { revision: record.revision(), duration, ..Heartbeat::default() }
}

/// The holder of a record, if any.
fn holder(record: Option<&Lease>) -> Option<Arc<str>> {
    let holder = record?.spec.as_ref()?.holder_identity.as_deref();
    holder.filter(|holder| !holder.is_empty()).map(Arc::from)
}
