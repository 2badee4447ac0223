//! PodNodeSelector: applies a namespace's node selector to its Pods.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;
use trireme_machinery::{field, meta, names};

use super::errors::unclassified_error;
use super::namespace::Namespaces;
use super::{Attributes, Operation, Plugin};

const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";
const CONFIG_KEY: &str = "podNodeSelectorPluginConfig";
/// The key of the default selector, for namespaces that have none.
const DEFAULT_SELECTOR_KEY: &str = "clusterDefaultNodeSelector";

type Labels = BTreeMap<String, String>;

/// The `PodNodeSelector` admission plugin.
pub(crate) struct PodNodeSelector {
    namespaces: Namespaces,
    /// The cluster's selector allowlist per namespace, and [`DEFAULT_SELECTOR_KEY`].
    cluster: BTreeMap<String, String>,
}

impl PodNodeSelector {
    /// Reads the selectors of these namespaces.
    #[must_use]
    pub(crate) fn new(namespaces: Namespaces) -> Self {
        Self { namespaces, cluster: BTreeMap::new() }
    }

    /// The node selector required of a namespace's Pods.
    async fn namespace_selector(&self, namespace: &str) -> Result<Labels, Status> {
        let found = self.namespaces.get(namespace).await;
        let found = found.map_err(|_| Status::internal(format!("namespace {namespace} does not exist")))?.value();
        let annotation = meta::annotation(&found, ANNOTATION);
        parse(annotation.or(self.cluster.get(DEFAULT_SELECTOR_KEY).map(String::as_str)).unwrap_or_default())
            .map_err(unclassified_error)
    }

    fn check_allowed(&self, attributes: &Attributes<'_>, required: &Labels) -> Result<(), Status> {
        let forbidden = |reason: &str| {
            Status::forbidden(&attributes.kind.group_resource(), meta::name(attributes.object()), reason)
        };
        let pod_selector = selector(attributes.object());
        if pod_selector.iter().any(|(key, value)| required.get(key).is_some_and(|required| required != value)) {
            return Err(forbidden("pod node label selector conflicts with its namespace node label selector"));
        }
        let allowed = self.cluster.get(attributes.namespace).map(String::as_str).unwrap_or_default();
        let allowed = parse(allowed).map_err(unclassified_error)?;
        if !allowed.is_empty() && pod_selector.iter().any(|(key, value)| allowed.get(key) != Some(value)) {
            return Err(forbidden("pod node label selector labels conflict with its namespace whitelist"));
        }
        Ok(())
    }
}

fn applies(attributes: &Attributes<'_>) -> bool {
    attributes.is_resource("", "pods") && attributes.operation == Operation::Create
}

fn selector(pod: &Value) -> Labels {
    let pod_selector = pod["spec"]["nodeSelector"].as_object().into_iter().flatten();
    pod_selector.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned())).collect()
}

/// Parses `key=value,key=value`.
fn parse(text: &str) -> Result<Labels, String> {
    let mut labels = Labels::new();
    for term in text.split(',').filter(|_| !text.is_empty()) {
        let parts: Vec<&str> = term.split('=').collect();
        let [key, value] = parts[..] else { return Err(format!("invalid selector: [{}]", parts.join(" "))) };
        let (key, value) = (key.trim(), value.trim());
        let errors = names::is_qualified_name(key);
        if !errors.is_empty() {
            return Err(field::invalid(&Path::nil(), key, errors.join("; ")).to_string());
        }
        let errors = names::is_label_value(value);
        if !errors.is_empty() {
            return Err(field::invalid(&Path::nil().key(key), value, errors.join("; ")).to_string());
        }
        labels.insert(key.to_owned(), value.to_owned());
    }
    Ok(labels)
}

#[async_trait]
impl Plugin for PodNodeSelector {
    fn name(&self) -> &'static str {
        "PodNodeSelector"
    }

    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        let Some(configuration) = configuration else { return Ok(()) };
        let selectors = configuration.get(CONFIG_KEY).cloned().unwrap_or_default();
        let selectors: Option<_> = serde_json::from_value(selectors).map_err(|error| error.to_string())?;
        self.cluster = selectors.unwrap_or_default();
        Ok(())
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) {
            return Ok(());
        }
        let required = self.namespace_selector(attributes.namespace).await?;
        self.check_allowed(attributes, &required)?;
        let mut merged = required.clone();
        merged.extend(selector(attributes.object()));
        if let Some(pod) = attributes.object.as_deref_mut()
            && !merged.is_empty()
        {
            pod["spec"]["nodeSelector"] = json!(merged);
        }
        self.check_allowed(attributes, &required)
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if !applies(attributes) {
            return Ok(());
        }
        self.check_allowed(attributes, &self.namespace_selector(attributes.namespace).await?)
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write};

    /// A Pod's selector after admission, given the namespace's selector and the cluster configuration.
    async fn admit(annotation: Option<&str>, cluster: Value, pod_selector: Value) -> Result<Value, Status> {
        let mut namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}});
        if let Some(annotation) = annotation {
            meta::set_annotation(&mut namespace, ANNOTATION, annotation);
        }
        let kind = Registry::builtin().by_resource("", "v1", "namespaces").unwrap();
        let mut plugin = PodNodeSelector::new(Namespaces::new(FakeStore::uncached(vec![namespace]), kind));
        plugin.configure(Some(json!({CONFIG_KEY: cluster}))).unwrap();
        let pod = json!({"metadata": {"name": "p"}, "spec": {"nodeSelector": pod_selector}});
        let mut created = Write::create("", "pods", pod).mutate(&plugin).await?;
        Ok(created["spec"]["nodeSelector"].take())
    }

    /// As in upstream's own test.
    #[tokio::test]
    async fn pod_gets_the_namespace_node_selector() {
        let infra = "infra=false";
        let default = json!({DEFAULT_SELECTOR_KEY: infra});
        for (annotation, cluster, pod_selector, merged) in [
            (None, json!({}), json!({}), json!({})),
            (None, default.clone(), json!({}), json!({"infra": "false"})),
            (Some(""), default.clone(), json!({}), json!({})),
            (Some(infra), json!({}), json!({}), json!({"infra": "false"})),
            (Some(infra), json!({}), json!({"env": "test"}), json!({"infra": "false", "env": "test"})),
            (
                Some("env=test,infra=false"),
                json!({"new": "env=test,infra=false"}),
                json!({"env": "test"}),
                json!({"env": "test", "infra": "false"}),
            ),
        ] {
            assert_eq!(admit(annotation, cluster, pod_selector).await.unwrap(), merged, "{annotation:?}");
        }
        for (annotation, cluster, pod_selector, reason) in [
            (Some(infra), json!({}), json!({"infra": "true"}), "conflicts with its namespace node label selector"),
            (None, default, json!({"infra": "true"}), "conflicts with its namespace node label selector"),
            (Some(infra), json!({"new": "env=test"}), json!({}), "labels conflict with its namespace whitelist"),
        ] {
            let rejected = admit(annotation, cluster, pod_selector).await.unwrap_err();
            assert_eq!(
                (rejected.code, rejected.message),
                (403, format!("pods \"p\" is forbidden: pod node label selector {reason}"))
            );
        }
    }

    #[test]
    fn selectors_are_lists_of_labels() {
        assert_eq!(parse(" a = b ,c=").unwrap(), Labels::from([("a".into(), "b".into()), ("c".into(), String::new())]));
        assert_eq!(parse("a").unwrap_err(), "invalid selector: [a]");
        assert!(parse("a b=c").unwrap_err().starts_with("<nil>: Invalid value: \"a b\": name part must consist of"));
        assert!(parse("a=b c").unwrap_err().starts_with("[a]: Invalid value: \"b c\""));
    }
}
