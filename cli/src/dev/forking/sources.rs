//! Reads the objects of a fork. Nothing here writes to a source.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use serde_json::Value;
use trireme_diagnosis::Outcome;
use trireme_inspect::{
    access::{Api, ConnectionFlags, check_path_segment, escape},
    manifests,
};
use trireme_machinery::meta;
use trireme_testing::{CHECKPOINTS, Fork, GROUP, PATH};

use super::gaps::Gaps;
use crate::{
    backup::{self, PassphraseOptions},
    dev::{
        control_plane::{Components, server::Server},
        objects,
    },
};

const MAX_OBJECTS: usize = 500_000;

/// What the caller may list in a namespace, or in all if that is empty. Where the caller may not list all, it falls back
/// to the client's namespace. Adds what it could not read to `gaps`.
pub(crate) async fn cluster(access: &ConnectionFlags, namespace: &str, gaps: &mut Gaps) -> anyhow::Result<Fork> {
    let api = objects::connect(access).await?;
    let objects = read_all(&api, namespace, gaps).await?;
    let host = api.server.authority().map(|it| it.as_str().rsplit('@').next().unwrap_or_default());
    let mut fork = fork(format!("the cluster at {}", host.unwrap_or_default()), objects)?;
    fork.frozen_at = Some(Timestamp::now());
    Ok(fork)
}

pub(in crate::dev) async fn checkpoint(access: &ConnectionFlags, name: &str) -> anyhow::Result<Fork> {
    check_path_segment("checkpoint", name)?;
    let api = objects::connect(access).await?;
    let response = api.get(&format!("{PATH}/{CHECKPOINTS}/{}/objects", escape(name))).await.map_err(objects::error);
    let mut list = response.with_context(|| format!("cannot read the checkpoint {name}"))?.body;
    fork(format!("the checkpoint {name}"), serde_json::from_value(list["items"].take())?)
}

/// Only an API server can decrypt the backup's Secrets, so one runs on its data for a moment.
pub(in crate::dev) async fn backup(
    file: &Path,
    passphrase: &PassphraseOptions,
    gaps: &mut Gaps,
) -> anyhow::Result<Fork> {
    let mut server = Server::new()?;
    let keys = server.path("backup-pki");
    backup::read(file, passphrase, None)?.restore_directories(&keys, &[server.data_dir()])?;
    let mut flags = vec![super::write(&server, &Fork::default(), None)?];
    let encryption = keys.join("encryption.yaml");
    flags.extend(encryption.exists().then(|| format!("--encryption-provider-config={}", encryption.display())));
    let api = server.start(&Components::default(), &flags).await?;
    fork(format!("the backup {}", file.display()), read_all(&api, "", gaps).await?)
}

pub(in crate::dev) fn dump(dir: &Path) -> anyhow::Result<Fork> {
    let lists = dir.join("objects");
    ensure!(lists.is_dir(), "{} is not a directory of `trireme dump`: it has no objects", dir.display());
    let mut objects = manifests::read(&lists)?;
    // A dump has no values, only a placeholder that is not base64.
    for object in objects.iter_mut().filter(|object| meta::kind(object) == "ConfigMap") {
        super::prepare::empty_values(object, "binaryData");
    }
    fork(format!("the dump {}", dir.display()), objects)
}

fn fork(source: String, mut objects: Vec<Value>) -> anyhow::Result<Fork> {
    objects.retain(|object| object["metadata"].is_object() && !meta::api_version(object).starts_with(GROUP));
    ensure!(!objects.is_empty(), "{source} has no objects that you may list");
    ensure!(objects.len() <= MAX_OBJECTS, "{source} has more than {MAX_OBJECTS} objects; choose a namespace with -n");
    let mut fork = Fork::default();
    // Heartbeats show when the objects were saved.
    let renewed = objects.iter().filter_map(|object| object["spec"]["renewTime"].as_str()?.parse().ok());
    fork.frozen_at = renewed.chain(objects.iter().filter_map(meta::creation_timestamp)).max();
    fork.source = source;
    fork.objects = objects;
    Ok(fork)
}

async fn read_all(api: &Api, namespace: &str, gaps: &mut Gaps) -> anyhow::Result<Vec<Value>> {
    check_path_segment("namespace", namespace)?;
    let resources = objects::stored_resources(api).await?;
    let mut all = Vec::new();
    let mut readable = Vec::new();
    gaps.own_namespace.clone_from(&api.namespace);
    for (resource, mut result) in objects::list_all(api, &resources, namespace).await {
        let is_forbidden = matches!(&result, Err(Outcome::Refused(status)) if status.is_forbidden());
        if is_forbidden && resource.namespaced && namespace.is_empty() {
            result = objects::list(api, resource, &api.namespace).await;
            gaps.partial.extend(result.is_ok().then(|| resource.clone()));
        } else if is_forbidden && resource.name() == "namespaces" {
            // A role in a namespace may allow reading the Namespace itself, which has its level of Pod Security.
            let own = api.get(&resource.path("", &api.namespace)).await;
            gaps.partial.extend(own.is_ok().then(|| resource.clone()));
            result = own.map(|response| vec![response.body]).or(result);
        }
        match result {
            Ok(objects) => {
                readable.push(resource);
                all.extend(objects);
            }
            Err(Outcome::Refused(status)) if status.is_forbidden() => gaps.forbidden.push(resource.clone()),
            // One broken conversion webhook must not keep the rest from being forked.
            Err(outcome @ Outcome::Refused(_)) => gaps.failed.push((resource.clone(), outcome.to_string())),
            Err(outcome) => bail!("cannot list {}: {outcome}", resource.name()),
        }
    }
    if readable.iter().all(|resource| resource.kind != "CustomResourceDefinition") {
        all.extend(readable.into_iter().filter_map(super::prepare::definition));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_objects_is_limited() {
        let objects = vec![serde_json::json!({"metadata": {}}); MAX_OBJECTS + 1];
        let error = fork("the source".to_owned(), objects).map(drop).unwrap_err();
        assert!(error.to_string().contains("has more than 500000 objects"), "{error}");
    }
}
