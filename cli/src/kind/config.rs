//! Adapts the kubeadm configuration that kind generates, without I/O. A field of the wrong type is left for kubeadm to
//! reject.

use anyhow::bail;
use serde_json::{Value, json};

use super::recorder::{AUDIT_POLICY, AUDIT_WEBHOOK};

/// kind 0.31 and older generate this version, which kubeadm 1.37 no longer reads.
const OLD_VERSION: &str = "kubeadm.k8s.io/v1beta3";
const VERSION: &str = "kubeadm.k8s.io/v1beta4";
const ARGUMENT_LISTS: [&str; 5] = [
    "/apiServer/extraArgs",
    "/controllerManager/extraArgs",
    "/scheduler/extraArgs",
    "/etcd/local/extraArgs",
    "/nodeRegistration/kubeletExtraArgs",
];
/// With another value of one of these fields, the nodes would pull upstream's components and run them instead.
const IMAGE_FIELDS: [(&str, &str); 4] = [
    ("/kubernetesVersion", trireme_service::KUBERNETES_VERSION),
    ("/imageRepository", "registry.k8s.io"),
    ("/etcd/local/imageRepository", "registry.k8s.io"),
    ("/etcd/local/imageTag", ""),
];
/// Writes are fenced only over gRPC.
const CLIENT_FLAGS: [(&str, &str); 1] = [("resources-endpoint", "https://localhost:6444")];
const SERVER_FLAGS: [(&str, &str); 2] = [("enable-change-feed", "true"), ("enable-checkpoints", "true")];
const AUDIT_FLAGS: [(&str, &str); 4] = [
    ("audit-policy-file", AUDIT_POLICY),
    ("audit-webhook-config-file", AUDIT_WEBHOOK),
    ("audit-webhook-batch-max-wait", "1s"),
    ("audit-webhook-batch-throttle-enable", "false"),
];

/// Converts one document to the current version, and enables Trireme's features in it. The user's flags take precedence.
pub(super) fn adapt(document: &mut Value) -> anyhow::Result<()> {
    if document["apiVersion"] == OLD_VERSION {
        migrate(document);
    }
    if document["kind"] != "ClusterConfiguration" {
        return Ok(());
    }
    for (field, included) in IMAGE_FIELDS {
        if let Some(value) = document.pointer(field).filter(|value| *value != included && *value != "") {
            let field = field.replace('/', ".");
            bail!(
                "ClusterConfiguration{field}: {value} would replace Trireme's images, which are in the node; remove it"
            );
        }
    }
    // The scheduler only warns of this file, in a log that kind does not show.
    if list(document, "scheduler", "extraArgs").is_some_and(|arguments| has_flag(arguments, "config")) {
        bail!(
            "ClusterConfiguration.scheduler.extraArgs: --config is not supported, because Trireme has no KubeSchedulerConfiguration"
        );
    }
    if let Some(names) = list(document, "apiServer", "certSANs").filter(|names| !names.contains(&json!("localhost"))) {
        names.push(json!("localhost"));
    }
    let has_ipv6 = document["networking"]["serviceSubnet"].as_str().is_some_and(|subnets| subnets.contains(':'));
    if let Some(arguments) = list(document, "apiServer", "extraArgs") {
        // In Go, 0.0.0.0 accepts IPv6 too, so kind relies on that default.
        if has_ipv6 {
            add_defaults(arguments, &[("bind-address", "::")]);
        }
        add_defaults(arguments, &SERVER_FLAGS);
        // A server has only one audit webhook.
        if !has_flag(arguments, "audit-webhook-config-file") {
            add_defaults(arguments, &AUDIT_FLAGS);
        }
    }
    let store = document.pointer_mut("/etcd/local/extraArgs").and_then(Value::as_array_mut);
    if let Some(arguments) = store.filter(|arguments| has_flag(arguments, "listen-metrics-urls")) {
        add_defaults(arguments, &[("public-metrics", "true")]);
    }
    for component in ["controllerManager", "scheduler"] {
        if let Some(arguments) = list(document, component, "extraArgs") {
            add_defaults(arguments, &CLIENT_FLAGS);
        }
    }
    Ok(())
}

/// v1beta4 has lists of flags where v1beta3 has mappings, and has moved the timeouts. kubeadm warns of
/// `timeoutForControlPlane`, which belongs to another document now.
fn migrate(document: &mut Value) {
    document["apiVersion"] = VERSION.into();
    for pointer in ARGUMENT_LISTS {
        if let Some(arguments) = document.pointer_mut(pointer)
            && let Some(flags) = arguments.as_object()
        {
            *arguments = flags.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
        }
    }
    if let Some(timeout) =
        document.get_mut("discovery").and_then(|discovery| discovery.as_object_mut()?.remove("timeout"))
    {
        document["timeouts"] = json!({"discovery": timeout});
    }
}

/// A list in a component's section. Both are created if they are missing.
fn list<'a>(document: &'a mut Value, component: &str, name: &str) -> Option<&'a mut Vec<Value>> {
    let section = Some(&mut document[component]).filter(|section| section.is_object() || section.is_null())?;
    if section[name].is_null() {
        section[name] = json!([]);
    }
    section[name].as_array_mut()
}

fn has_flag(arguments: &[Value], name: &str) -> bool {
    arguments.iter().any(|argument| argument["name"] == name)
}

fn add_defaults(arguments: &mut Vec<Value>, flags: &[(&str, &str)]) {
    for (name, value) in flags {
        if !has_flag(arguments, name) {
            arguments.push(json!({"name": name, "value": value}));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adapted(kind: &str, mut document: Value) -> anyhow::Result<Value> {
        document["apiVersion"] = OLD_VERSION.into();
        document["kind"] = kind.into();
        adapt(&mut document).map(|()| document)
    }

    #[test]
    fn v1beta3_becomes_v1beta4() {
        let old =
            json!({"nodeRegistration": {"kubeletExtraArgs": {"node-labels": "a=b"}}, "discovery": {"timeout": "9m"}});
        let expected = json!({
            "apiVersion": VERSION,
            "kind": "JoinConfiguration",
            "nodeRegistration": {"kubeletExtraArgs": [{"name": "node-labels", "value": "a=b"}]},
            "discovery": {},
            "timeouts": {"discovery": "9m"},
        });
        assert_eq!(adapted("JoinConfiguration", old).unwrap(), expected);
    }

    #[test]
    fn the_users_flags_take_precedence_and_a_second_pass_changes_nothing() {
        let flags = json!({"audit-webhook-config-file": "/own", "enable-checkpoints": "false"});
        let old =
            json!({"apiServer": {"extraArgs": flags, "certSANs": ["example.com"]}, "scheduler": {"extraArgs": null}});
        let once = adapted("ClusterConfiguration", old).unwrap();
        let expected = json!({"certSANs": ["example.com", "localhost"], "extraArgs": [
            {"name": "audit-webhook-config-file", "value": "/own"},
            {"name": "enable-checkpoints", "value": "false"},
            {"name": "enable-change-feed", "value": "true"},
        ]});
        assert_eq!(once["apiServer"], expected);
        assert_eq!(once["scheduler"]["extraArgs"][0]["name"], "resources-endpoint");
        assert_eq!(adapted("ClusterConfiguration", once.clone()).unwrap(), once);
    }

    #[test]
    fn unsupported_fields_are_rejected_by_name() {
        for (field, document) in [
            ("kubernetesVersion", json!({"kubernetesVersion": "v1.36.0"})),
            ("scheduler.extraArgs", json!({"scheduler": {"extraArgs": {"config": "/profiles.yaml"}}})),
            ("imageRepository", json!({"imageRepository": "example.com"})),
            ("etcd.local.imageRepository", json!({"etcd": {"local": {"imageRepository": "example.com"}}})),
            ("etcd.local.imageTag", json!({"etcd": {"local": {"imageTag": "3.5.0"}}})),
        ] {
            let error = adapted("ClusterConfiguration", document).unwrap_err().to_string();
            assert!(error.starts_with(&format!("ClusterConfiguration.{field}: ")), "{error}");
        }
    }

    #[test]
    fn fields_of_the_wrong_type_stay_for_kubeadm() {
        let document =
            adapted("ClusterConfiguration", json!({"apiServer": 1, "scheduler": {"extraArgs": "v"}})).unwrap();
        assert_eq!(document["apiServer"], 1);
        assert_eq!(document["scheduler"]["extraArgs"], "v");
    }
}
