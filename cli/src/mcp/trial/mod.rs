//! The tool `try`: forks the cluster, makes a change there, and reports what followed.
//!
//! `writes` makes the change, `snapshot` reads the fork once it is at rest, `effects` compares two snapshots, and
//! `unknowns` names what the fork cannot tell.

mod effects;
mod mask;
mod references;
mod snapshot;
mod three_way;
mod unknowns;
mod writes;

use std::time::Duration;

use anyhow::{Context as _, ensure};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Semaphore;
use trireme_inspect::manifests;
use trireme_machinery::{meta, tree};

use self::{mask::Mask, snapshot::Snapshot, writes::Writer};
use super::{answer::Answer, cluster::Cluster, tools::Tool};
use crate::{
    dev::{
        control_plane::Components,
        forking::{self, gaps::Gaps, sources},
        rest::Progress,
    },
    inspect::redact::Secrets,
    ui::{arguments::parse_duration, terminal::whole_seconds},
};

const MAX_MANIFEST_BYTES: usize = 1 << 20;
const MAX_WRITES: usize = 200;
const MAX_ADVANCE: Duration = Duration::from_hours(24);
/// Enough for the cluster to come to rest, and too little for a CronJob to matter.
const MIN_ADVANCE: Duration = Duration::from_secs(1);
/// Longer than the period of the HorizontalPodAutoscalers.
const AUTOSCALER_PERIOD: Duration = Duration::from_secs(16);
/// The controllers whose pending timers are worth an `advance`.
const REPORTED_TIMERS: [&str; 3] = ["cronjob", "job", "ttl-after-finished"];
const MAX_TIMERS: usize = 3;
const LIMITS: &str = "This ran on a throwaway fork, and the cluster is unchanged. No containers run there: a new Pod \
    becomes Ready whatever its image, command and probes. No webhook or operator runs, and the user's rights to make \
    the change were not checked.";

/// Each fork is five processes, and holds all objects of the cluster.
static FORKS: Semaphore = Semaphore::const_new(2);

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Try {
    /// Whole objects in YAML, applied as by `kubectl apply`.
    manifest: String,
    /// The object to patch, as KIND/NAME.
    object: String,
    /// A strategic merge patch, such as {"spec": {"replicas": 5}}, or a JSON Patch.
    #[serde(deserialize_with = "text_or_object")]
    #[schemars(with = "String")]
    patch: String,
    /// Objects to delete, each as KIND/NAME.
    delete: Vec<String>,
    /// For the objects that name none. Defaults to the user's current namespace.
    namespace: String,
    /// Simulated time to let pass after the change, such as 10m; at most 24h.
    advance: String,
}

/// Models often send a patch as JSON, and not as a string of it.
fn text_or_object<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let value = Value::deserialize(deserializer)?;
    Ok(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
}

/// The arguments, once they are known to be valid.
struct Change<'a> {
    objects: Vec<Value>,
    patch: Option<(&'a str, Value)>,
    deletions: &'a [String],
    advance: Duration,
}

impl Try {
    fn change(&self) -> anyhow::Result<Change<'_>> {
        ensure!(self.manifest.len() + self.patch.len() <= MAX_MANIFEST_BYTES, "a change is limited to 1 MiB");
        ensure!(self.object.is_empty() == self.patch.is_empty(), "`object` and `patch` go together");
        let objects = manifests::parse("manifest", self.manifest.as_bytes())?;
        let patch =
            (!self.patch.is_empty()).then(|| manifests::yaml_document(&self.patch)).transpose().context("`patch`")?;
        let writes = objects.len() + patch.iter().count() + self.delete.len();
        ensure!(writes > 0, "pass a `manifest`, a `patch` or objects to `delete`");
        ensure!(writes <= MAX_WRITES, "a change is limited to {MAX_WRITES} objects");
        let advance = (!self.advance.is_empty()).then(|| parse_duration(&self.advance)).transpose();
        let advance = advance.map_err(|error| anyhow::anyhow!("`advance`: {error}"))?.unwrap_or_default();
        ensure!(advance <= MAX_ADVANCE, "`advance` is limited to 24h");
        let patch = patch.map(|patch| (self.object.as_str(), patch));
        Ok(Change { objects, patch, deletions: &self.delete, advance: advance.max(MIN_ADVANCE) })
    }
}

impl Tool for Try {
    const NAME: &str = "try";
    const DESCRIPTION: &str = "Tries a change on a throwaway fork of the cluster, and reports what admission, the \
        controllers and the scheduler do: rejections, objects that are created or deleted, where Pods land, and faults \
        that appear or go away. The cluster is not changed. No containers run on the fork.";

    fn namespace(&self) -> &str {
        &self.namespace
    }

    async fn call(&self, cluster: &mut Cluster) -> anyhow::Result<Answer> {
        let mut change = self.change()?;
        let namespace = cluster.scope(false)?;
        let _permit = FORKS.acquire().await?;
        let mut gaps = Gaps::default();
        // Whether a Pod fits depends on the Pods of all namespaces.
        let mut fork = sources::cluster(&cluster.access, "", &mut gaps).await?;
        let mut secrets = Secrets::default();
        secrets.add_all(fork.objects.iter().chain(&change.objects).filter(|it| meta::kind(it) == "Secret")).await;
        change.objects.iter_mut().for_each(secrets.name_reader());
        cluster.hide(secrets).await?;
        change.objects.iter_mut().for_each(|object| forget_current_version(object, &fork.objects, &namespace));
        let patched = change.patch.as_ref().and_then(|(reference, _)| cluster.locate(reference).ok());
        let patched = patched.filter(|target| target.resource.name() == "secrets");
        let mask = Mask::default();
        change.objects.iter_mut().filter(|object| is_secret(object)).for_each(|secret| mask.apply(secret));
        change.patch.iter_mut().filter(|_| patched.is_some()).for_each(|(_, patch)| mask.apply(patch));
        let is_written = |secret: &Value| {
            change.objects.iter().any(|object| is_manifest_of(object, secret, &namespace))
                || patched
                    .as_ref()
                    .is_some_and(|it| it.name == meta::name(secret) && it.namespace == meta::namespace(secret))
        };
        // The other Secrets lose their values.
        fork.objects.iter_mut().filter(|it| is_secret(it) && is_written(it)).for_each(|secret| mask.apply(secret));
        let (_server, api) = forking::start(fork, &gaps, &Components::of_live_fork(), is_written, None).await?;
        let redactor = cluster.redactor.clone();
        let mut api = api.filtered(move |response| redactor.response(response));
        api.namespace = namespace;

        let earlier = Progress::after(&api, MIN_ADVANCE).await?;
        let before = Snapshot::read(&api).await?;
        let mut lines = Writer::new(&api).await?.write(&change).await;
        let mut progress = Progress::after(&api, change.advance).await?.finish(&api, &earlier).await?;
        let mut after = Snapshot::read(&api).await?;
        if after.changes_since(&before).autoscalers(&after).next().is_some() {
            progress = progress.advance(&api, AUTOSCALER_PERIOD).await?.finish(&api, &earlier).await?;
            after = Snapshot::read(&api).await?;
        }
        lines.extend(effects::describe(&before, &after, &gaps));
        lines.extend(pending_timers(&progress, &earlier));
        lines.extend(gaps.warnings().iter().map(|gap| format!("\nwarning: {gap}")));
        let mut answer = Answer::new(lines.join("\n")).note(LIMITS).if_cut("Try fewer objects at once.");
        if progress.elapsed > MIN_ADVANCE {
            let elapsed = whole_seconds(progress.elapsed);
            answer =
                answer.note(format!("The clock was advanced by {elapsed}. What that alone has changed is listed too."));
        }
        let unfinished = "Not finished: the fork was still changing when this was reported.";
        Ok(if progress.is_finished(&earlier) { answer } else { answer.note(unfinished) })
    }
}

/// The section on the deadlines and schedules that the change has started.
fn pending_timers(progress: &Progress, earlier: &Progress) -> Option<String> {
    let timers = progress
        .new_timers(earlier)
        .filter(|(timer, _)| REPORTED_TIMERS.contains(&&*timer.controller))
        .take(MAX_TIMERS);
    let lines =
        timers.map(|(timer, delay)| format!("\n  {} {}: in {}", timer.controller, timer.object, whole_seconds(delay)));
    let lines = String::from_iter(lines);
    (!lines.is_empty()).then(|| format!("\ntimers that `advance` would reach{lines}"))
}

fn is_secret(object: &Value) -> bool {
    meta::api_version(object) == "v1" && meta::kind(object) == "Secret"
}

/// `namespace` is that of a manifest that names none.
fn is_manifest_of(manifest: &Value, object: &Value, namespace: &str) -> bool {
    let namespace = Some(meta::namespace(manifest)).filter(|it| !it.is_empty()).unwrap_or(namespace);
    meta::kind(manifest) == meta::kind(object)
        && meta::name(manifest) == meta::name(object)
        && [namespace, ""].contains(&meta::namespace(object))
}

/// A fork has versions of its own. A manifest's version stays only if it is stale, so that the write conflicts.
fn forget_current_version(manifest: &mut Value, objects: &[Value], namespace: &str) {
    let mut namesakes = objects.iter().filter(|object| is_manifest_of(manifest, object, namespace));
    if namesakes.any(|object| meta::resource_version(object) == meta::resource_version(manifest)) {
        tree::remove(manifest, &["metadata", "resourceVersion"]);
    }
}
