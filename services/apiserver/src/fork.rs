//! Loads the objects of a fork into the store, exactly as they are, before anything is served.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;
use tokio::time::Instant;
use trireme_kinds::{Kind, Registry, custom};
use trireme_machinery::codec::deep;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::{meta, names};
use trireme_testing::{FORK_FILE, Fork};

use crate::conversion::from_storage_version;
use crate::pipeline::testing::Forked;
use crate::storage::txn::{self, Change};
use crate::storage::{Client, Encryption, Transaction, codec, keys};

const TIMEOUT: Duration = Duration::from_secs(60);
const CONCURRENCY: usize = 8;
/// The store's limit for a request, less the key and the rest of the transaction.
const MAX_VALUE_BYTES: usize = (3 << 19) - (4 << 10);

/// Reads the directory, and stores its objects.
pub(crate) async fn load(dir: &Path, client: &Client, root: &str, encryption: &Encryption) -> anyhow::Result<Forked> {
    let file = dir.join(FORK_FILE);
    let read = || anyhow::Ok(deep::from_slice::<Fork>(&std::fs::read(&file)?)?);
    let fork = read().with_context(|| format!("--fork-dir: {}", file.display()))?;
    let (objects, skipped) = encode(fork.objects, root);
    let mut changes = Vec::new();
    for (key, (kind, json)) in objects {
        let value = Some(encryption.encrypt(&kind.group_resource(), &key, json)?);
        changes.push(Change { key, expected_revision: None, value, lease: 0, cause: None });
    }
    let store = async |batch| Transaction::of(batch).run(client, Instant::now() + TIMEOUT).await.map(drop);
    let stored = stream::iter(txn::batches(changes)).map(store).buffer_unordered(CONCURRENCY).try_collect::<()>();
    stored.await.context("failed to store the fork's objects")?;
    Ok(Forked { source: fork.source, frozen_at: fork.frozen_at, is_live: fork.is_live, skipped })
}

type Encoded = BTreeMap<String, (Arc<Kind>, Bytes)>;

/// Returns the values by key, and a line for each kind of which objects were left out.
fn encode(objects: Vec<Value>, root: &str) -> (Encoded, Vec<String>) {
    let definitions = objects.iter().filter(|object| meta::kind(object) == "CustomResourceDefinition");
    let versions = definitions.filter_map(custom::define).flat_map(|defined| defined.versions);
    let custom_kinds = HashMap::<_, _>::from_iter(versions.map(|kind| (kind.gvk(), kind)));
    let mut encoded = Encoded::new();
    let mut skipped = BTreeMap::<String, (usize, String)>::new();
    for object in objects {
        let gvk = meta::gvk(&object);
        let builtin = Registry::builtin().by_kind(&gvk.group, &gvk.version, &gvk.kind);
        let kind = builtin.or_else(|| custom_kinds.get(&gvk).cloned()).filter(|kind| !kind.storage.is_empty());
        let kind = kind.ok_or_else(|| format!("{} is not served here", meta::api_version(&object)));
        match kind.and_then(|kind| Ok((encode_object(&kind, object, root)?, kind))) {
            Ok(((key, value), kind)) => drop(encoded.insert(key, (kind, value))),
            Err(reason) => skipped.entry(gvk.kind).or_insert((0, reason)).0 += 1,
        }
    }
    let describe = |(kind, (count, reason))| format!("{count} of kind {kind} ({reason})");
    (encoded, skipped.into_iter().map(describe).collect())
}

fn encode_object(kind: &Kind, mut object: Value, root: &str) -> Result<(String, Bytes), String> {
    let name = meta::name(&object);
    let namespace = if kind.namespaced { meta::namespace(&object) } else { "" };
    let is_segment = |text: &str| !text.is_empty() && names::is_path_segment(text).is_empty();
    if !is_segment(name) || (kind.namespaced && !is_segment(namespace)) {
        return Err("its name or namespace is invalid".to_owned());
    }
    let key = keys::key(root, &kind.storage, namespace, name);
    // A custom resource is decoded when it is read, and may stay in any version.
    if kind.custom.is_none() {
        (object, _) = kind.decode(object, Strictness::Ignore).map_err(|_| "it does not fit its schema")?;
        kind.default(&mut object);
        let mut versions = Registry::builtin().equivalents(kind);
        if let Some(stored) = versions.find(|it| it.api_version() == kind.storage_version && it.gvk() != kind.gvk()) {
            object = from_storage_version(stored, kind.hooks.upgrade(object));
        }
    }
    let value = codec::value(&object);
    if value.len() > MAX_VALUE_BYTES { Err("it is larger than 1.5 MiB".to_owned()) } else { Ok((key, value)) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_that_cannot_be_served_is_reported_and_the_others_are_kept() {
        let object = |api_version, kind, name| json!({"apiVersion": api_version, "kind": kind, "metadata": {"namespace": "n", "name": name, "uid": "u"}});
        let objects =
            vec![object("v1", "ConfigMap", "a"), object("v1", "ConfigMap", "../b"), object("x.dev/v1", "Widget", "w")];
        let (encoded, skipped) = encode(objects, "/registry");
        assert_eq!(Vec::from_iter(encoded.keys()), ["/registry/configmaps/n/a"]);
        assert_eq!(
            skipped,
            [
                "1 of kind ConfigMap (its name or namespace is invalid)",
                "1 of kind Widget (x.dev/v1 is not served here)"
            ]
        );
    }
}
