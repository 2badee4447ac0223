//! The tool `try`: forks the cluster, makes a change there, and reports what followed.
//!
//! `writes` makes the change, `snapshot` reads the fork once it is at rest, and `effects` compares two snapshots.

mod effects;
mod references;
mod snapshot;
mod writes;

use std::time::Duration;

use anyhow::{Context as _, ensure};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::Semaphore;
use trireme_inspect::manifests;
use trireme_machinery::meta;

use self::{snapshot::Snapshot, writes::Writer};
use super::{answer::Answer, cluster::Cluster, tools::Tool};
use crate::{
    dev::{
        control_plane::Components,
        forking::{self, sources},
    },
    ui::arguments::parse_duration,
};

const MAX_MANIFEST_BYTES: usize = 1 << 20;
const MAX_WRITES: usize = 200;
const MAX_ADVANCE: Duration = Duration::from_hours(24);
/// Enough for the cluster to come to rest, and too little for a CronJob to matter.
const MIN_ADVANCE: Duration = Duration::from_secs(1);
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
    /// A patch in JSON or YAML, as for `kubectl patch`, such as {"spec": {"replicas": 5}}.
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
    patch: Option<(&'a str, Map<String, Value>)>,
    deletions: &'a [String],
    advance: Duration,
}

impl Try {
    fn change(&self) -> anyhow::Result<Change<'_>> {
        ensure!(self.manifest.len() + self.patch.len() <= MAX_MANIFEST_BYTES, "a change is limited to 1 MiB");
        ensure!(self.object.is_empty() == self.patch.is_empty(), "`object` and `patch` go together");
        let objects = manifests::parse("manifest", self.manifest.as_bytes())?;
        let parse = || anyhow::Ok(serde_json::from_value(manifests::yaml_document(&self.patch)?)?);
        let patch = (!self.patch.is_empty()).then(parse).transpose().context("`patch` must be an object")?;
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
        let change = self.change()?;
        let namespace = cluster.scope(false)?;
        let _permit = FORKS.acquire().await?;
        let mut gaps = Vec::new();
        // Whether a Pod fits depends on the Pods of all namespaces.
        let mut fork = sources::cluster(&cluster.access, "", &mut gaps).await?;
        cluster.hide(fork.objects.iter().chain(&change.objects).filter(|it| meta::kind(it) == "Secret").cloned())?;
        fork.objects.iter_mut().for_each(writes::adopt_client_side_fields);
        let (_server, api) = forking::start(fork, &Components::of_live_fork(), false, None).await?;
        let redactor = cluster.redactor.clone();
        let mut api = api.filtered(move |response| redactor.response(response));
        api.namespace = namespace;

        let before = Snapshot::after(&api, MIN_ADVANCE).await?;
        let mut lines = Writer::new(&api).await?.write(&change).await;
        let after = Snapshot::after(&api, change.advance).await?;
        lines.extend(effects::describe(&before, &after));
        lines.extend(gaps.iter().map(|gap| format!("\nwarning: {gap}")));
        let answer = Answer::new(lines.join("\n")).note(LIMITS).if_cut("Try fewer objects at once.");
        Ok(if after.is_at_rest { answer } else { answer.note("The fork was still changing when this was reported.") })
    }
}
