//! ServiceAccount: gives every Pod a service account, with its token and image pull secrets.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, names, tree};

use super::{Attributes, Operation, Plugin};
use crate::pod::{self, items, text};
use crate::types::{Objects, Stored};

const DEFAULT_ACCOUNT: &str = "default";
const VOLUME_PREFIX: &str = "kube-api-access-";
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ENFORCE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";
/// How many times to look for a new namespace's default service account, which a controller creates.
const DEFAULT_ACCOUNT_ATTEMPTS: u32 = 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The `ServiceAccount` admission plugin.
pub(crate) struct ServiceAccount {
    objects: Arc<dyn Objects>,
    accounts: Arc<Kind>,
}

impl ServiceAccount {
    /// Reads `accounts` from the cache, and checks the store before rejecting an account as missing.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, accounts: Arc<Kind>) -> Self {
        Self { objects, accounts }
    }

    async fn account(&self, attributes: &Attributes<'_>, name: &str) -> Result<Arc<Stored>, Status> {
        let namespace = attributes.namespace;
        if let Some(account) = self.objects.reader().get(&self.accounts, namespace, name) {
            return Ok(account);
        }
        let attempts = if name == DEFAULT_ACCOUNT { DEFAULT_ACCOUNT_ATTEMPTS } else { 1 };
        for attempt in 0..attempts {
            if attempt > 0 {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            match self.objects.get(&self.accounts, namespace, name).await {
                Ok(account) => return Ok(account),
                Err(status) if status.is_not_found() => {}
                Err(status) => return Err(attributes.forbidden(lookup_failed(namespace, name, &status.message))),
            }
        }
        let not_found = format!("serviceaccount \"{name}\" not found");
        Err(attributes.forbidden(lookup_failed(namespace, name, &not_found)))
    }

    async fn check_secrets(
        &self,
        attributes: &Attributes<'_>,
        spec: &Value,
        lists: &[&'static str],
    ) -> Result<(), Status> {
        let name = text(spec, "serviceAccountName");
        if name.is_empty() {
            let pod = meta::name(attributes.object());
            let reason = format!("no service account specified for pod {}/{pod}", attributes.namespace);
            return Err(attributes.forbidden(reason));
        }
        let account = self.account(attributes, name).await?;
        // Few accounts have the annotation, and the others need not be parsed.
        if !account.mentions(ENFORCE_SECRETS) {
            return Ok(());
        }
        limit_secrets(&account.value(), spec, lists).map_err(|reason| attributes.forbidden(reason))
    }
}

#[async_trait]
impl Plugin for ServiceAccount {
    fn name(&self) -> &'static str {
        "ServiceAccount"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("", "pods") || attributes.operation != Operation::Create {
            return Ok(());
        }
        if pod::is_mirror(attributes.object()) {
            return self.validate(attributes).await;
        }
        let name = match text(&attributes.object()["spec"], "serviceAccountName") {
            "" => DEFAULT_ACCOUNT.to_owned(),
            name => name.to_owned(),
        };
        let account = self.account(attributes, &name).await?;
        let settings = ["automountServiceAccountToken", "imagePullSecrets", ENFORCE_SECRETS];
        let account = if settings.iter().any(|name| account.mentions(name)) { account.value() } else { Value::Null };
        let Some(spec) = attributes.object.as_deref_mut().and_then(|pod| pod.get_mut("spec")) else { return Ok(()) };
        spec["serviceAccountName"] = json!(name);
        spec["serviceAccount"] = json!(name);
        let automount = spec["automountServiceAccountToken"].as_bool();
        if automount.or(account["automountServiceAccountToken"].as_bool()).unwrap_or(true) {
            mount_token(spec);
        }
        if items(&spec["imagePullSecrets"]).next().is_none() && items(&account["imagePullSecrets"]).next().is_some() {
            spec["imagePullSecrets"] = account["imagePullSecrets"].clone();
        }
        limit_secrets(&account, spec, &["initContainers", "containers"]).map_err(|reason| attributes.forbidden(reason))
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let spec = &attributes.object()["spec"];
        if attributes.is_subresource("", "pods", "ephemeralcontainers") && attributes.operation == Operation::Update {
            return self.check_secrets(attributes, spec, &["ephemeralContainers"]).await;
        }
        if !attributes.is_resource("", "pods") || attributes.operation != Operation::Create {
            return Ok(());
        }
        if pod::is_mirror(attributes.object()) {
            return check_mirror(spec).map_err(|reason| attributes.forbidden(reason));
        }
        self.check_secrets(attributes, spec, &["initContainers", "containers"]).await
    }
}

fn lookup_failed(namespace: &str, name: &str, reason: &str) -> String {
    format!("error looking up service account {namespace}/{name}: {reason}")
}

fn check_mirror(spec: &Value) -> Result<(), &'static str> {
    if !text(spec, "serviceAccountName").is_empty() {
        return Err("a mirror pod may not reference service accounts");
    }
    if pod::secret_names(spec).next().is_some() {
        return Err("a mirror pod may not reference secrets");
    }
    let projected = items(&spec["volumes"]).flat_map(|volume| items(&volume["projected"]["sources"]));
    if projected.into_iter().any(|source| source["serviceAccountToken"].is_object()) {
        return Err("a mirror pod may not use ServiceAccountToken volume projections");
    }
    Ok(())
}

/// Mounts a projected volume with the token, CA and namespace into every container that has no mount at that path.
fn mount_token(spec: &mut Value) {
    let existing =
        items(&spec["volumes"]).map(|volume| text(volume, "name")).find(|name| name.starts_with(VOLUME_PREFIX));
    let (volume, is_new) = match existing {
        Some(name) => (name.to_owned(), false),
        None => (names::generate(VOLUME_PREFIX), true),
    };
    let mut used = false;
    for list in ["initContainers", "containers"] {
        let containers = spec.get_mut(list).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            if items(&container["volumeMounts"]).any(|mount| mount["mountPath"] == MOUNT_PATH) {
                continue;
            }
            let mount = json!({"name": volume, "readOnly": true, "mountPath": MOUNT_PATH});
            tree::push(&mut container["volumeMounts"], mount);
            used = true;
        }
    }
    if is_new && used {
        tree::push(&mut spec["volumes"], token_volume(&volume));
    }
}

fn token_volume(name: &str) -> Value {
    json!({
        "name": name,
        "projected": {
            "defaultMode": 0o644,
            "sources": [
                {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}},
                {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
                {"downwardAPI": {"items": [
                    {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}},
                ]}},
            ],
        },
    })
}

/// Rejects secrets that the service account does not list, if it enforces mountable secrets.
fn limit_secrets(account: &Value, spec: &Value, lists: &[&'static str]) -> Result<(), String> {
    if !matches!(meta::annotation(account, ENFORCE_SECRETS), Some("true" | "True" | "TRUE" | "1" | "t" | "T")) {
        return Ok(());
    }
    let account_name = meta::name(account);
    let listed = |list: &str, name: &str| items(&account[list]).any(|secret| secret["name"] == name);
    let is_whole_pod = lists.contains(&"containers");
    if is_whole_pod {
        for volume in items(&spec["volumes"]).filter(|volume| volume["secret"].is_object()) {
            let secret = text(&volume["secret"], "secretName");
            if !listed("secrets", secret) {
                return Err(format!(
                    "volume with secret.secretName=\"{secret}\" is not allowed because service account {account_name} does not reference that secret"
                ));
            }
        }
    }
    for (list, container) in pod::containers(spec).filter(|(list, _)| lists.contains(list)) {
        let container_type = match list {
            "initContainers" => "init container",
            "ephemeralContainers" => "ephemeral container",
            _ => "container",
        };
        let name = text(container, "name");
        let reject = |location: String, secret: &str| {
            format!(
                "{container_type} {name} with {location} referencing secret.secretName=\"{secret}\" is not allowed \
                 because service account {account_name} does not reference that secret"
            )
        };
        for variable in items(&container["env"]) {
            let reference = &variable["valueFrom"]["secretKeyRef"];
            if reference.is_object() && !listed("secrets", text(reference, "name")) {
                return Err(reject(format!("envVar {}", text(variable, "name")), text(reference, "name")));
            }
        }
        for source in items(&container["envFrom"]) {
            let reference = &source["secretRef"];
            if reference.is_object() && !listed("secrets", text(reference, "name")) {
                return Err(reject("envFrom".to_owned(), text(reference, "name")));
            }
        }
    }
    if is_whole_pod {
        for (index, secret) in items(&spec["imagePullSecrets"]).enumerate() {
            let name = text(secret, "name");
            if !listed("imagePullSecrets", name) {
                return Err(format!(
                    "imagePullSecrets[{index}].name=\"{name}\" is not allowed because service account {account_name} does not reference that imagePullSecret"
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write};

    #[test]
    fn the_token_is_mounted_once() {
        let mut spec = json!({"containers": [{"name": "a"}, {"name": "b", "volumeMounts": [{"name": "x", "mountPath": MOUNT_PATH}]}]});
        mount_token(&mut spec);
        let volume = spec["volumes"][0]["name"].as_str().unwrap().to_owned();
        assert!(volume.starts_with(VOLUME_PREFIX) && volume.len() == VOLUME_PREFIX.len() + 5, "{volume}");
        assert_eq!(spec["containers"][0]["volumeMounts"][0]["name"], volume.as_str());
        assert_eq!(spec["containers"][1]["volumeMounts"].as_array().unwrap().len(), 1);
        mount_token(&mut spec);
        assert_eq!(spec["volumes"].as_array().unwrap().len(), 1, "a second run adds nothing");
    }

    #[test]
    fn accounts_may_limit_secrets() {
        let account = json!({"metadata": {"name": "sa", "annotations": {ENFORCE_SECRETS: "true"}}, "secrets": [{"name": "good"}]});
        let spec = json!({"containers": [{"name": "c", "envFrom": [{"secretRef": {"name": "bad"}}]}]});
        let reason = limit_secrets(&account, &spec, &["initContainers", "containers"]).unwrap_err();
        assert!(reason.starts_with("container c with envFrom referencing secret.secretName=\"bad\""), "{reason}");
    }

    /// Upstream's `Admit` ends by calling `Validate`, so no webhook is called for such a Pod.
    #[tokio::test]
    async fn forbidden_secrets_are_rejected_while_mutating() {
        let metadata = json!({"name": DEFAULT_ACCOUNT, "namespace": "new", "annotations": {ENFORCE_SECRETS: "true"}});
        let objects =
            FakeStore::cached(vec![json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})]);
        let plugin =
            ServiceAccount::new(objects, Registry::builtin().by_resource("", "v1", "serviceaccounts").unwrap());
        let spec = json!({"containers": [{"name": "c"}], "volumes": [{"name": "v", "secret": {"secretName": "s"}}]});
        for (annotations, reason) in [
            (json!({}), "service account default does not reference that secret"),
            (json!({"kubernetes.io/config.mirror": "m"}), "a mirror pod may not reference secrets"),
        ] {
            let pod = json!({"metadata": {"name": "p", "annotations": annotations}, "spec": spec});
            let rejected = Write::create("", "pods", pod).mutate(&plugin).await.unwrap_err();
            assert!(rejected.message.ends_with(reason), "{}", rejected.message);
        }
    }
}
