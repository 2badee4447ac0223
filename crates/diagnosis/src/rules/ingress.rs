//! An Ingress: its class, its Services and its certificates.

use serde_json::Value;

use crate::model::text::namespace_arg;
use crate::model::{Component, Facts, Finding, Object, Reason, graph, references};
use crate::rules::service;

const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// The predecessor of `spec.ingressClassName`. It needs no IngressClass.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

pub(crate) fn diagnose(facts: &Facts, ingress: &Object) -> Option<Finding> {
    graph::backends(ingress)
        .find_map(|backend| diagnose_backend(facts, ingress, backend))
        .or_else(|| diagnose_missing_certificate(facts, ingress))
        .or_else(|| diagnose_missing_class(facts, ingress))
}

/// Whether a controller has published an address for the Ingress.
pub(crate) fn has_address(ingress: &Object) -> bool {
    !ingress.list("/status/loadBalancer/ingress").is_empty()
}

fn diagnose_backend(facts: &Facts, ingress: &Object, backend: &Value) -> Option<Finding> {
    let name = backend["name"].as_str()?;
    let Some(service) = facts.find("Service", ingress.namespace(), name) else {
        let sentence = format!("{ingress} routes to the Service {name}, which does not exist.");
        let finding = Finding::new(Component::Client, Reason::ServiceNotFound, sentence).field(
            ingress,
            "backend.service.name",
            name,
        );
        return facts
            .is_fully_listed("Service")
            .then(|| references::note_namesake(facts, finding, "Service", name))
            .map(|finding| finding.next(format!("kubectl get services{}", namespace_arg(ingress.namespace()))));
    };
    let (requested, key) = match &backend["port"]["name"] {
        Value::Null => (&backend["port"]["number"], "port"),
        name => (name, "name"),
    };
    let ports = service.list("/spec/ports");
    if service.text("/spec/type") != "ExternalName" && !ports.iter().any(|port| port[key] == *requested) {
        let available: Vec<String> = ports.iter().map(|port| port[key].to_string()).collect();
        let sentence = format!("{ingress} routes to port {requested} of {service}, which has no such port.");
        let finding = Finding::new(Component::Client, Reason::ServicePortNotFound, sentence);
        return Some(
            finding
                .field(service, &format!("spec.ports[*].{key}"), available.join(", "))
                .next("use the Service's port, not the Pod's"),
        );
    }
    Some(service::diagnose_backends(facts, service)?.field(ingress, "backend.service.name", name))
}

fn diagnose_missing_certificate(facts: &Facts, ingress: &Object) -> Option<Finding> {
    let mut names = ingress.list("/spec/tls").iter().filter_map(|tls| tls["secretName"].as_str());
    let name = names.find(|name| facts.is_missing("Secret", ingress.namespace(), name))?;
    let sentence = format!("{ingress} takes its certificate from the Secret {name}, which does not exist.");
    let finding = Finding::new(Component::Client, Reason::SecretNotFound, sentence).field(
        ingress,
        "spec.tls[*].secretName",
        name,
    );
    let finding = references::note_namesake(facts, finding, "Secret", name);
    Some(finding.next("create the Secret, or check the controller that should issue it"))
}

/// Diagnoses an Ingress without an address that no IngressClass assigns to a controller.
fn diagnose_missing_class(facts: &Facts, ingress: &Object) -> Option<Finding> {
    if has_address(ingress) || !facts.is_fully_listed("IngressClass") {
        return None;
    }
    let finding = match ingress.text("/spec/ingressClassName") {
        _ if facts.all("IngressClass").next().is_none() => {
            let sentence = format!("{ingress} has no address, and the cluster has no IngressClass.");
            Finding::new(Component::Controllers, Reason::NoIngressController, sentence)
                .next("install an ingress controller")
        }
        "" if ingress.annotation(CLASS_ANNOTATION).is_empty()
            && facts.lacks("IngressClass", |class| class.annotation(DEFAULT_CLASS_ANNOTATION) == "true") =>
        {
            let sentence = format!("{ingress} has no address: it names no class, and no IngressClass is the default.");
            Finding::new(Component::Client, Reason::NoIngressClass, sentence)
                .next("set spec.ingressClassName: kubectl get ingressclasses")
        }
        name if !name.is_empty() && facts.find("IngressClass", "", name).is_none() => {
            let sentence = format!("{ingress} has no address: its class {name} does not exist.");
            Finding::new(Component::Client, Reason::IngressClassNotFound, sentence).next("kubectl get ingressclasses")
        }
        _ => return None,
    };
    Some(finding.since(ingress.creation_timestamp()).field(ingress, "status.loadBalancer", "{}"))
}
