//! Returns the store to a checkpoint, by writing the differences as new revisions.
//!
//! They may not fit in one transaction, so the Reset is stored first, as running. From then on every other write is
//! rejected and every read waits, and any API server finishes the work if this one dies. Each write compares the stored
//! Reset with the one that its request saw on arrival, so a write that a reset has overtaken fails too. The last step
//! rewrites the shard leases, which fences what the controllers planned before it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tracing::Instrument as _;
use trireme_kinds::Kind;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, shard, tree};
use trireme_proto::mvccpb::KeyValue;
use trireme_service::tasks;
use trireme_testing::LAST;
use trireme_testing::simulation::NODE_LABEL;

use super::archive::{self, Contents};
use super::reset_fence::{RUNNING, conflict, is_running};
use super::reset_plan::{self, Action, Cluster, Decision};
use super::reset_volumes::Files;
use super::undo;
use crate::pipeline::Engine;
use crate::storage::txn::{self, Change, Guard};
use crate::storage::{Outcome, Transaction, codec};
use crate::types::Context;

const MAX_STORED_CHANGES: usize = 100;
const MAX_DRY_RUN_CHANGES: usize = 2000;
/// How long a reset may run before other API servers help with it.
const TAKEOVER_DELAY: Duration = Duration::from_secs(2);
const COLLECTION_INTERVAL: Duration = Duration::from_secs(60);

/// The change of one key.
struct Step {
    action: Action,
    resource: GroupResource,
    key: String,
    /// The current revision of the key, or 0.
    revision: i64,
    value: Option<Bytes>,
    files: Option<Files>,
    /// Its entry in the Reset's status.
    summary: Value,
}

struct Plan {
    steps: Vec<Step>,
    /// The entries of the Reset's `status.volumes`.
    volumes: Vec<Value>,
    shard_leases: Vec<Change>,
}

impl Engine {
    /// Carries out a Reset, and returns it with its status.
    pub(super) async fn reset(&self, context: &Arc<Context>, mut reset: Value, dry_run: bool) -> Result<Value, Status> {
        let kind = self.testing.resets.clone().ok_or_else(Status::unknown_resource)?;
        let (uid, saved) = self.read_checkpoint(reset["spec"]["checkpoint"].as_str().unwrap_or_default()).await?;
        let previous = self.read_last_reset().await?;
        reset["status"] = json!({"user": context.user.name, "checkpointUID": uid});
        if !self.testing.is_disposable && reset["spec"]["discard"] != true {
            let previous = self.if_reversible(previous.as_ref().map(|previous| previous.value())).await?;
            undo::announce(&mut reset, previous.as_ref(), context.now);
        }
        // This also shows that every value can be decrypted, before anything is changed.
        let plan = self.plan(&saved, undo::name(&reset)).await?;
        let is_lost_pool = |step: &&Step| {
            step.resource == GroupResource::new("nodes.trireme.dev", "nodepools")
                && matches!(step.action, Action::Delete | Action::Replace)
        };
        if let Some(pool) = plan.steps.iter().find(is_lost_pool) {
            let name = &pool.summary["name"];
            return Err(conflict(&format!(
                "the NodePool {name} is not in the checkpoint; delete it first, so that its nodes stop"
            )));
        }
        if dry_run {
            tree::remove(&mut reset, &["status", "undoCheckpoint"]);
            report(&mut reset, "DryRun", &plan, MAX_DRY_RUN_CHANGES);
            return Ok(reset);
        }
        if previous.as_deref().is_some_and(is_running) {
            return Err(conflict("another reset is running"));
        }
        report(&mut reset, "Running", &plan, MAX_STORED_CHANGES);
        let start = self.replace_last(context, &kind, &reset, previous.map_or(0, |previous| previous.revision))?;
        // The client may disconnect.
        let engine = self.clone();
        let own_context = context.clone();
        let run = async move {
            let Outcome::Written(revision) = engine.commit_reset(&own_context, vec![start], None).await? else {
                return Err(conflict("another reset is running"));
            };
            engine.finish_reset(&own_context, &kind, reset, revision, Some(saved)).await
        };
        let (reply, outcome) = tokio::sync::oneshot::channel();
        tasks::detach(async move { drop(reply.send(run.await)) }.in_current_span());
        outcome.await.map_err(Status::internal)?
    }

    /// Applies what is left of the running Reset with this revision. Several servers may do so at once.
    async fn finish_reset(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        mut reset: Value,
        revision: i64,
        saved: Option<Contents>,
    ) -> Result<Value, Status> {
        let guard = Guard { key: self.key(kind, "", LAST), revision };
        let outcome = self.apply_checkpoint(context, &reset, &guard, saved).await;
        meta::set_label(&mut reset, RUNNING, "false");
        match &outcome {
            Ok(()) => reset["status"]["phase"] = json!("Complete"),
            // The store is unavailable, so the reset stays running and is continued later.
            Err(error) if error.is_timeout() => return Err(error.clone()),
            // A reset that can never finish must not block all writes.
            Err(error) => {
                reset["status"]["phase"] = json!("Failed");
                reset["status"]["message"] = json!(error.message);
            }
        }
        let end = self.replace_last(context, kind, &reset, revision)?;
        self.commit_reset(context, vec![end], None).await?;
        self.wait_until_cache_current(context).await?;
        let checkpoint = reset["spec"]["checkpoint"].as_str();
        tracing::info!(checkpoint, phase = reset["status"]["phase"].as_str(), "the cluster was reset");
        outcome.map(|()| reset)
    }

    async fn apply_checkpoint(
        &self,
        context: &Context,
        reset: &Value,
        guard: &Guard,
        saved: Option<Contents>,
    ) -> Result<(), Status> {
        let saved = match saved {
            Some(saved) => saved,
            None => {
                let bytes = self.archive().read(reset["status"]["checkpointUID"].as_str().unwrap_or_default()).await?;
                archive::decode(bytes).ok_or_else(|| Status::internal("the checkpoint's copy is gone"))?
            }
        };
        self.save_for_undo(context, reset, guard).await?;
        // Events expire and Leases are renewed meanwhile, so a plan may be out of date.
        'plan: loop {
            let Plan { steps, shard_leases, .. } = self.plan(&saved, undo::name(reset)).await?;
            for batch in self.changes(context, steps).await?.into_iter().chain([shard_leases]).flat_map(txn::batches) {
                match self.commit_reset(context, batch, Some(guard)).await? {
                    Outcome::Written(_) => {}
                    // Another server has finished it.
                    Outcome::GuardChanged { .. } => return Ok(()),
                    _ => continue 'plan,
                }
            }
            return Ok(());
        }
    }

    async fn plan(&self, saved: &Contents, undo: Option<&str>) -> Result<Plan, Status> {
        let (current, _) = self.scan_objects(0).await?;
        let machines = self.machines(saved, &current).await?;
        let claims = if machines.is_empty() { BTreeSet::new() } else { self.claim_uids(saved).await? };
        let cluster = Cluster { machines, claims, undo };
        let mut steps = Vec::new();
        let mut volumes = Vec::new();
        for key in BTreeSet::from_iter(saved.keys().chain(current.keys())) {
            let saved_value = saved.get(key);
            let current_value = current.get(key).map(|kv| &kv.value);
            if saved_value == current_value {
                continue;
            }
            let old = self.parse_optional(key, saved_value).await?;
            let new = self.parse_optional(key, current_value).await?;
            let resource = self.resource_of(key);
            let object = new.as_ref().or(old.as_ref()).unwrap_or(&Value::Null);
            let Decision { change, files } = reset_plan::decide(&resource, old.as_ref(), new.as_ref(), &cluster);
            if files.is_some() {
                let claim = ["namespace", "name"].map(|field| tree::text(object, &["spec", "claimRef", field]));
                volumes.push(json!({"name": meta::name(object), "claim": claim.join("/"), "files": files}));
            }
            let Some((action, restored)) = change else { continue };
            let value = match &restored {
                // Some objects have fields whose exact bytes matter.
                _ if restored == old => saved_value.map(|it| self.with_current_key(&resource, key, it)).transpose()?,
                Some(object) => Some(self.encryption.encrypt(&resource, key, codec::value(object))?),
                None => None,
            };
            let mut summary = json!({"action": action, "resource": resource.to_string(), "name": meta::name(object)});
            if !meta::namespace(object).is_empty() {
                summary["namespace"] = json!(meta::namespace(object));
            }
            if let Some((restored, new)) = restored.as_ref().zip(new.as_ref()) {
                summary["fields"] = json!(reset_plan::differing_fields(restored, new));
            }
            let revision = current.get(key).map_or(0, |kv| kv.mod_revision);
            steps.push(Step { action, resource, key: key.clone(), revision, value, files, summary });
        }
        steps.sort_by_key(|step| reset_plan::rank(&step.resource));
        Ok(Plan { steps, volumes, shard_leases: self.rewrite_shard_leases(&current).await? })
    }

    /// A rotation may be about to retire the key that encrypted a saved value.
    fn with_current_key(&self, resource: &GroupResource, key: &str, value: &Bytes) -> Result<Bytes, Status> {
        let plain = self.encryption.decrypt(resource, key, value)?;
        Ok(if plain.stale { self.encryption.encrypt(resource, key, plain.value)? } else { value.clone() })
    }

    async fn parse_optional(&self, key: &str, value: Option<&Bytes>) -> Result<Option<Value>, Status> {
        match value {
            Some(value) => self.parse_stored(key, value).await.map(Some),
            None => Ok(None),
        }
    }

    /// The nodes that have, or had, a Lease and are not simulated. A fork has none.
    async fn machines(
        &self,
        saved: &Contents,
        current: &BTreeMap<String, KeyValue>,
    ) -> Result<BTreeSet<String>, Status> {
        let prefix = format!("{}/leases/kube-node-lease/", self.root);
        let leased = saved.keys().chain(current.keys()).filter_map(|key| key.strip_prefix(&prefix));
        let mut machines = BTreeSet::new();
        for name in BTreeSet::from_iter(leased).into_iter().filter(|_| self.testing.fork.is_none()) {
            let key = format!("{}/minions/{name}", self.root);
            let node = self.parse_optional(&key, current.get(&key).map(|kv| &kv.value).or(saved.get(&key))).await?;
            if node.is_some_and(|node| meta::label(&node, NODE_LABEL) != Some("true")) {
                machines.insert(name.to_owned());
            }
        }
        Ok(machines)
    }

    async fn claim_uids(&self, saved: &Contents) -> Result<BTreeSet<String>, Status> {
        let prefix = format!("{}/persistentvolumeclaims/", self.root);
        let mut uids = BTreeSet::new();
        for (key, value) in saved.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix)) {
            uids.insert(meta::uid(&self.parse_stored(key, value).await?).to_owned());
        }
        Ok(uids)
    }

    /// A shard lease's revision is its epoch, so writing the same value again fences its holder.
    async fn rewrite_shard_leases(&self, current: &BTreeMap<String, KeyValue>) -> Result<Vec<Change>, Status> {
        let prefix = format!("{}/leases/kube-system/", self.root);
        let mut changes = Vec::new();
        for (key, kv) in current.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix)) {
            if meta::annotation(&self.parse_stored(key, &kv.value).await?, shard::SELECTOR).is_some() {
                let expected_revision = Some(kv.mod_revision);
                changes.push(Change {
                    key: key.clone(),
                    expected_revision,
                    value: Some(kv.value.clone()),
                    lease: 0,
                    cause: None,
                });
            }
        }
        Ok(changes)
    }

    /// The changes in their order. Volumes are retained before their claims go, in case the reset fails midway.
    async fn changes(&self, context: &Context, steps: Vec<Step>) -> Result<[Vec<Change>; 3], Status> {
        let cause = self.cause(context, None, None);
        let mut retentions = Vec::new();
        let mut deletions = Vec::new();
        let mut writes = Vec::new();
        for Step { action, resource, key, mut revision, value, files, .. } in steps {
            if matches!(action, Action::Delete | Action::Replace) {
                let expected_revision = Some(std::mem::take(&mut revision));
                deletions.push(Change { key: key.clone(), expected_revision, value: None, lease: 0, cause });
            }
            if value.is_some() {
                let lease = match resource.resource == "events" && resource.group.is_empty() {
                    true => self.event_leases.acquire(&self.client, Instant::now() + archive::TIMEOUT).await?,
                    false => 0,
                };
                let changes = if files == Some(Files::Retained) { &mut retentions } else { &mut writes };
                changes.push(Change { key, expected_revision: Some(revision), value, lease, cause });
            }
        }
        deletions.reverse();
        Ok([retentions, deletions, writes])
    }

    pub(super) async fn commit_reset(
        &self,
        context: &Context,
        changes: Vec<Change>,
        guard: Option<&Guard>,
    ) -> Result<Outcome, Status> {
        let mut transaction = Transaction::of(changes);
        transaction.guard = guard.cloned();
        // It must finish even in a full store.
        transaction.is_exempt_from_quota = true;
        self.record_user_for_change_feed(&mut transaction, context, self.cause(context, None, None));
        let outcome = transaction.run(&self.client, Instant::now() + archive::TIMEOUT).await?;
        if let Outcome::Written(revision) = outcome {
            context.record_write(revision);
        }
        Ok(outcome)
    }

    /// Finishes a reset that was interrupted, and removes what deleted Checkpoints leave behind. Runs until dropped.
    pub(crate) async fn maintain_checkpoints(self) {
        let Some((checkpoints, resets)) = self.testing.checkpoints.as_ref().zip(self.testing.resets.as_ref()) else {
            return std::future::pending().await;
        };
        drop(self.cache.watch_head().wait_for(|head| head.synced).await);
        let mut overdue = self.running_reset().map(|reset| reset.revision);
        loop {
            let [seen_checkpoints, seen_resets] =
                [checkpoints, resets].map(|kind| self.cache.snapshot_id(&kind.storage));
            let running = self.running_reset();
            let outcome = match &running {
                Some(reset) if overdue == Some(reset.revision) => {
                    let context = Context::internal("apiserver");
                    self.finish_reset(&context, resets, reset.value(), reset.revision, None).await.map(drop)
                }
                Some(_) => Ok(()),
                None => self.collect_checkpoints(checkpoints).await,
            };
            if let Err(error) = outcome {
                tracing::warn!(%error, "failed to finish a reset or to remove a checkpoint; retrying");
            }
            overdue = running.as_ref().map(|reset| reset.revision);
            tokio::select! {
                () = sleep(if running.is_some() { TAKEOVER_DELAY } else { COLLECTION_INTERVAL }) => {}
                () = self.cache.wait_for_change(&resets.storage, seen_resets) => {}
                () = self.cache.wait_for_change(&checkpoints.storage, seen_checkpoints), if running.is_none() => {}
            }
        }
    }
}

fn report(reset: &mut Value, phase: &str, plan: &Plan, max_changes: usize) {
    let Plan { steps, volumes, .. } = plan;
    let count = |actions: &[Action]| json!(steps.iter().filter(|step| actions.contains(&step.action)).count());
    meta::set_label(reset, RUNNING, &(phase == "Running").to_string());
    let status = &mut reset["status"];
    status["phase"] = json!(phase);
    status["created"] = count(&[Action::Create, Action::Replace]);
    status["updated"] = count(&[Action::Update]);
    status["deleted"] = count(&[Action::Delete, Action::Replace]);
    status["changes"] = steps.iter().take(max_changes).map(|step| step.summary.clone()).collect();
    if !volumes.is_empty() {
        status["volumes"] = volumes.iter().take(max_changes).cloned().collect();
    }
}
