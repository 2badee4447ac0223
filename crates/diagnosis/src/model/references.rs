//! The objects that an object names.

use serde_json::Value;
use trireme_machinery::tree::items;

use crate::model::{Component, Facts, Finding, Lookup, Need, Object, Reason, Subject};

/// How deep a custom resource's spec is searched.
const MAX_DEPTH: usize = 8;

/// A field that names another object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) kind: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) field: String,
    pub(crate) is_optional: bool,
    /// The container that reads it only when it starts.
    pub(crate) read_once_by: Option<String>,
}

impl Reference {
    fn new(kind: &str, namespace: &str, name: &Value, field: impl Into<String>) -> Option<Self> {
        let name = name.as_str().filter(|name| !name.is_empty())?.to_owned();
        let (kind, namespace) = (kind.to_owned(), namespace.to_owned());
        Some(Self { kind, namespace, name, field: field.into(), is_optional: false, read_once_by: None })
    }

    pub(crate) fn subject(&self) -> Subject {
        Subject::new(&self.kind, &self.namespace, &self.name)
    }

    pub(crate) fn resolve<'a>(&self, facts: &'a Facts) -> Lookup<'a> {
        facts.look_up(&self.kind, &self.namespace, &self.name)
    }

    /// The finding that it names nothing.
    pub(crate) fn diagnose_missing(&self, facts: &Facts, object: &Object) -> Option<Finding> {
        if self.is_optional || !matches!(self.resolve(facts), Lookup::Missing) {
            return None;
        }
        let target = self.subject();
        let field = &self.field;
        let consequence = match (object.kind(), self.kind.as_str()) {
            ("StatefulSet", _) => ", so its Pods have no DNS names",
            ("RoleBinding" | "ClusterRoleBinding", "Role" | "ClusterRole") => ", so it grants nothing",
            ("Service", _) => ", so its name does not resolve",
            ("Pod", _) if field.contains("imagePullSecrets") => ", so it cannot pull private images",
            ("Pod", _) => ", so its containers cannot start again",
            _ => "",
        };
        let sentence = format!("{field} of {object} names {target}, which does not exist{consequence}.");
        let finding = Finding::new(Component::Client, Reason::ReferenceNotFound, sentence);
        let finding = note_namesake(facts, finding, &self.kind, &self.name);
        Some(
            finding
                .field(object, field, &*self.name)
                .suspecting(&[field])
                .quoting(&*self.name)
                .next(format!("create {target}, or correct {field} of {object}")),
        )
    }
}

/// The objects, and the keys of ConfigMaps, that a Pod or a template requires and that do not exist.
pub(crate) fn missing(facts: &Facts, pod: &Object) -> Vec<String> {
    let objects = of_pod(pod).into_iter().filter(|it| !it.is_optional && matches!(it.resolve(facts), Lookup::Missing));
    let variables = pod.containers().flat_map(|container| items(&container["env"]));
    let keys =
        variables.map(|it| &it["valueFrom"]["configMapKeyRef"]).filter(|it| it["optional"] != true).filter_map(|it| {
            let key = it["key"].as_str()?;
            let source = facts.look_up("ConfigMap", pod.namespace(), it["name"].as_str()?).found()?;
            source.0["data"][key].is_null().then(|| format!("the key {key} of {source}"))
        });
    objects.map(|it| it.subject().to_string()).chain(keys).collect()
}

/// The first namespace that has an object of this name.
pub(crate) fn namesake<'a>(facts: &'a Facts, kind: &str, name: &str) -> Option<&'a str> {
    facts.evidence(Need::Namesakes { kind: kind.to_owned(), name: name.to_owned() })?.at("/0").as_str()
}

/// Adds to the finding of a missing object that another namespace has it.
pub(crate) fn note_namesake(facts: &Facts, finding: Finding, kind: &str, name: &str) -> Finding {
    let Some(namespace) = namesake(facts, kind, name) else { return finding };
    finding.because(&format!(
        "The namespace {namespace} has a {kind} of that name, but a reference does not cross namespaces."
    ))
}

/// Explains the kubelet's message about a ConfigMap, a Secret or one of their keys that is missing.
pub(crate) fn explain_missing_data(facts: &Facts, pod: &Object, message: &str, finding: Finding) -> Finding {
    let is_named = |reference: &Reference| {
        let (kind, name) = (&reference.kind, &reference.name);
        message.contains(&format!("{} \"{name}\"", kind.to_lowercase()))
            || message.ends_with(&format!("{kind} {}/{name}", pod.namespace()))
    };
    let Some(reference) = of_pod(pod).into_iter().find(is_named) else { return finding };
    match reference.resolve(facts) {
        Lookup::Missing => note_namesake(facts, finding, &reference.kind, &reference.name),
        Lookup::Found(source) if !source.data_keys().is_empty() => {
            finding.because(&format!("Its keys are {}.", source.data_keys().join(", ")))
        }
        _ => finding,
    }
}

pub(crate) fn of(object: &Object) -> Vec<Reference> {
    let namespace = object.namespace();
    let local =
        |kind: &str, pointer: &str| Reference::new(kind, namespace, object.at(pointer), pointer[1..].replace('/', "."));
    match object.kind() {
        "Pod" => of_pod(object),
        "StatefulSet" => Vec::from_iter(local("Service", "/spec/serviceName")),
        "Service" => Vec::from_iter(external_service(object)),
        "RoleBinding" | "ClusterRoleBinding" => {
            let kind = object.text("/roleRef/kind");
            let scope = if kind == "Role" { namespace } else { "" };
            let role = Reference::new(kind, scope, object.at("/roleRef/name"), "roleRef");
            let accounts = object.list("/subjects").iter().filter(|subject| subject["kind"] == "ServiceAccount");
            let account = |subject: &Value| {
                Reference::new(
                    "ServiceAccount",
                    subject["namespace"].as_str().unwrap_or(namespace),
                    &subject["name"],
                    "subjects",
                )
            };
            role.into_iter().chain(accounts.filter_map(account)).collect()
        }
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => {
            object.list("/webhooks").iter().filter_map(webhook_service).collect()
        }
        _ if object.is_custom() => {
            let mut references = Vec::new();
            by_convention(object.at("/spec"), "spec", namespace, 0, &mut references);
            references
        }
        _ => Vec::new(),
    }
}

pub(crate) fn webhook_service(webhook: &Value) -> Option<Reference> {
    let (service, name) = (&webhook["clientConfig"]["service"], webhook["name"].as_str()?);
    let field = format!("webhooks[{name}].clientConfig.service");
    Reference::new("Service", service["namespace"].as_str()?, &service["name"], field)
}

/// An ExternalName such as `db.shop.svc.cluster.local`.
fn external_service(service: &Object) -> Option<Reference> {
    let labels = Vec::from_iter(service.text("/spec/externalName").trim_end_matches('.').split('.'));
    let [name, namespace, "svc", "cluster", "local"] = labels[..] else { return None };
    Reference::new("Service", namespace, &name.into(), "spec.externalName")
}

/// The ConfigMaps and Secrets of a Pod, or of a workload's Pods.
pub(crate) fn of_pod(pod: &Object) -> Vec<Reference> {
    let mut references = Vec::new();
    let mut add = |kind: &str, source: &Value, field: String, read_once_by: Option<&Value>| {
        let name = if source["secretName"].is_string() { &source["secretName"] } else { &source["name"] };
        let read_once_by = read_once_by.and_then(|container| container["name"].as_str()).map(str::to_owned);
        let reference = Reference::new(kind, pod.namespace(), name, field).filter(|_| name != "kube-root-ca.crt");
        references.extend(reference.map(|r| Reference { is_optional: source["optional"] == true, read_once_by, ..r }));
    };
    for container in pod.containers() {
        let field = |name: &str| format!("spec.containers[{}].{name}", container["name"].as_str().unwrap_or_default());
        for (kind, prefix) in [("ConfigMap", "configMap"), ("Secret", "secret")] {
            for variable in items(&container["env"]) {
                add(kind, &variable["valueFrom"][format!("{prefix}KeyRef")], field("env"), Some(container));
            }
            for source in items(&container["envFrom"]) {
                add(kind, &source[format!("{prefix}Ref")], field("envFrom"), Some(container));
            }
        }
    }
    for volume in items(&pod.pod_spec()["volumes"]) {
        let has_sub_path = |mount: &Value| {
            mount["name"] == volume["name"] && !(mount["subPath"].is_null() && mount["subPathExpr"].is_null())
        };
        let copied_by = pod.containers().find(|container| items(&container["volumeMounts"]).any(has_sub_path));
        let field = format!("spec.volumes[{}]", volume["name"].as_str().unwrap_or_default());
        for source in items(&volume["projected"]["sources"]).chain([volume]) {
            add("ConfigMap", &source["configMap"], field.clone(), copied_by);
            add("Secret", &source["secret"], field.clone(), copied_by);
        }
    }
    for secret in items(&pod.pod_spec()["imagePullSecrets"]) {
        add("Secret", secret, "spec.imagePullSecrets".to_owned(), None);
    }
    references
}

/// Kubernetes' API conventions call a reference `somethingRef`. Without a `kind`, that name implies it.
fn by_convention(value: &Value, path: &str, namespace: &str, depth: usize, references: &mut Vec<Reference>) {
    let fields = value.as_object().into_iter().flatten().filter(|_| depth < MAX_DEPTH);
    for (key, child) in fields {
        let path = format!("{path}.{key}");
        for entry in child.as_array().map_or(std::slice::from_ref(child), Vec::as_slice) {
            match key.strip_suffix("Ref").or_else(|| key.strip_suffix("Refs")) {
                Some(stem) => references.extend(conventional(stem, entry, &path, namespace)),
                None => by_convention(entry, &path, namespace, depth + 1, references),
            }
        }
    }
}

fn conventional(stem: &str, value: &Value, path: &str, namespace: &str) -> Option<Reference> {
    let implied = match stem.trim_end_matches("Key").to_lowercase() {
        stem if stem.ends_with("secret") => "Secret".to_owned(),
        stem if stem.ends_with("configmap") => "ConfigMap".to_owned(),
        _ => stem.get(..1)?.to_uppercase() + stem.get(1..)?,
    };
    let kind = value["kind"].as_str().unwrap_or(&implied);
    let from_version = || Some(value["apiVersion"].as_str()?.split_once('/')?.0);
    let group = value["group"].as_str().or(value["apiGroup"].as_str()).or_else(from_version).filter(|g| !g.is_empty());
    let kind = group.map_or_else(|| kind.to_owned(), |group| format!("{kind}.{group}"));
    let reference = Reference::new(&kind, value["namespace"].as_str().unwrap_or(namespace), &value["name"], path)?;
    Some(Reference { is_optional: value["optional"] == true, ..reference })
}
