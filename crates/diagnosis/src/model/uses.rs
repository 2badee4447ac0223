//! The Services that a Pod uses: those that its configuration names, and those to which it connects.

use serde::Deserialize;
use serde_json::Value;
use trireme_machinery::tree::items;

use crate::model::addresses::{self, Address};
use crate::model::{Facts, Need, Object};

/// The limit of the hosts of one Pod.
const MAX_USES: usize = 30;

/// A host that a Pod names or connects to.
#[derive(Debug, Clone)]
pub(crate) struct Use<'a> {
    pub(crate) address: Address,
    /// `None` if the name has no Service.
    pub(crate) service: Option<&'a Object>,
    /// The object and the field that have the name. `None` if only a connection shows it.
    pub(crate) source: Option<(&'a Object, String)>,
    /// Whether the Pod is waiting for a response to its attempt to connect.
    pub(crate) is_unanswered: bool,
}

/// An entry of the kubelet's `/connections`.
#[derive(Deserialize)]
pub(crate) struct Connection {
    pub(crate) address: String,
    pub(crate) port: u16,
    pub(crate) state: String,
}

/// A variable, a command line or a file, and where it is written.
struct Setting<'a> {
    object: &'a Object,
    field: String,
    key: &'a str,
    text: String,
}

/// The uses of a Pod, or of a workload's template. Unless `is_thorough`, only its own spec is read.
pub(crate) fn of<'a>(facts: &'a Facts, client: &'a Object, is_thorough: bool) -> Vec<Use<'a>> {
    let mut uses = Vec::new();
    for container in client.containers() {
        let settings = settings(facts, client, container, is_thorough);
        for setting in &settings {
            let port = port_variable(&settings, setting.key);
            for mut address in addresses::find(setting.key, &expand(&setting.text, &settings)) {
                address.port = address.port.or(port);
                uses.extend(resolve(facts, client, address, Some((setting.object, setting.field.clone()))));
            }
        }
    }
    if is_thorough {
        uses.extend(connected(facts, client));
    }
    merge(uses)
}

/// The use of a host, if it is a Service or is written like one.
pub(crate) fn resolve<'a>(
    facts: &'a Facts,
    client: &Object,
    address: Address,
    source: Option<(&'a Object, String)>,
) -> Option<Use<'a>> {
    let names_pod =
        address.host.split_once('.').is_some_and(|(pod, _)| facts.find("Pod", client.namespace(), pod).is_some());
    let address = Address { is_explicit: address.is_explicit || names_pod && address.port.is_some(), ..address };
    let local = |name: &str| facts.find("Service", client.namespace(), name);
    let is_headless = |service: &&Object| service.text("/spec/clusterIP") == "None";
    let service = match Vec::from_iter(address.host.split('.'))[..] {
        [name] => local(name),
        [_, name] if local(name).is_some_and(|it| address.is_explicit || is_headless(&it)) => local(name),
        _ if address.host.parse::<std::net::IpAddr>().is_ok() => Some(facts.service_at(&address.host)?),
        _ if address.is_explicit => {
            let (namespace, name) = service_name(facts, client, &address.host)?;
            facts.look_up("Service", namespace, name).found()
        }
        _ => None,
    };
    (service.is_some() || address.is_explicit).then_some(Use { address, service, source, is_unanswered: false })
}

/// The namespace and name of the Service that a host name stands for, unless it is a name outside the cluster.
pub(crate) fn service_name<'a>(facts: &Facts, client: &'a Object, host: &'a str) -> Option<(&'a str, &'a str)> {
    let is_namespace = |name: &str| name == client.namespace() || facts.namespace_exists(name);
    let is_pod = |name: &str| facts.find("Pod", client.namespace(), name).is_some();
    let is_local = |name: &str| facts.find("Service", client.namespace(), name).is_some();
    match Vec::from_iter(host.split('.'))[..] {
        [name] => Some((client.namespace(), name)),
        [name, namespace, "svc", ..] | [_, name, namespace, "svc", ..] => Some((namespace, name)),
        [pod, name] if is_pod(pod) => Some((client.namespace(), name)),
        [name, namespace] | [_, name, namespace] if is_namespace(namespace) => Some((namespace, name)),
        // A wrong namespace in the name of a local Service is likelier than a domain of that name.
        [name, namespace] if is_local(name) && !is_top_level_domain(namespace) => Some((namespace, name)),
        _ => None,
    }
}

/// The generic ones that are in common use, and those of countries.
fn is_top_level_domain(label: &str) -> bool {
    label.len() == 2 || ["app", "cloud", "com", "dev", "internal", "local", "net", "org"].contains(&label)
}

fn settings<'a>(facts: &'a Facts, client: &'a Object, container: &'a Value, is_thorough: bool) -> Vec<Setting<'a>> {
    let own = |field: &str, key, text: String| {
        let field = format!("spec.containers[{}].{field}", container["name"].as_str().unwrap_or_default());
        Setting { object: client, field, key, text }
    };
    let entries = |source: &Value, only: Option<&str>| {
        let name = source["name"].as_str().filter(|name| is_thorough && *name != "kube-root-ca.crt");
        let object = name.and_then(|name| facts.look_up("ConfigMap", client.namespace(), name).found());
        let data = object.into_iter().flat_map(|object| {
            let data = object.at("/data").as_object().into_iter().flatten();
            data.filter_map(move |(key, value)| {
                Some(Setting { object, field: format!("data.{key}"), key, text: value.as_str()?.to_owned() })
            })
        });
        Vec::from_iter(data.filter(|setting| only.is_none_or(|key| key == setting.key)))
    };
    let mut settings = Vec::from_iter(items(&container["envFrom"]).flat_map(|it| entries(&it["configMapRef"], None)));
    for variable in items(&container["env"]) {
        let key = variable["name"].as_str().unwrap_or_default();
        let reference = &variable["valueFrom"]["configMapKeyRef"];
        settings.retain(|earlier| earlier.key != key);
        settings.extend(variable["value"].as_str().map(|text| own(&format!("env[{key}]"), key, text.to_owned())));
        settings.extend(entries(reference, reference["key"].as_str()).into_iter().map(|it| Setting { key, ..it }));
        if variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.namespace" {
            settings.push(own(&format!("env[{key}]"), key, client.namespace().to_owned()));
        }
    }
    for field in ["command", "args"] {
        let words = Vec::from_iter(items(&container[field]).filter_map(Value::as_str));
        settings.push(own(field, "", words.join(" ")));
    }
    for mount in items(&container["volumeMounts"]) {
        let volumes = items(&client.pod_spec()["volumes"]).filter(|volume| volume["name"] == mount["name"]);
        let sources = volumes.flat_map(|volume| items(&volume["projected"]["sources"]).chain([volume]));
        for source in sources.map(|source| &source["configMap"]) {
            let is_mounted = |file: &Setting<'_>| match source["items"].as_array() {
                Some(selected) => selected.iter().any(|item| item["key"] == file.key),
                None => mount["subPath"].as_str().is_none_or(|path| path == file.key),
            };
            settings.extend(entries(source, None).into_iter().filter(is_mounted).map(|it| Setting { key: "", ..it }));
        }
    }
    settings
}

/// Replaces `$(NAME)`, `${NAME}` and `$NAME`, as the kubelet or a shell would.
fn expand(text: &str, settings: &[Setting<'_>]) -> String {
    let mut variables = Vec::from_iter(settings.iter().filter(|it| !it.key.is_empty() && text.contains(it.key)));
    variables.sort_by_key(|variable| std::cmp::Reverse(variable.key.len()));
    variables.iter().filter(|variable| variable.text.len() < 256).fold(text.to_owned(), |text, variable| {
        let key = variable.key;
        let forms = [format!("$({key})"), format!("${{{key}}}"), format!("${key}")];
        forms.iter().fold(text, |text, form| text.replacen(form, &variable.text, 4))
    })
}

/// The value of `X_PORT` for the variable `X_HOST`.
fn port_variable(settings: &[Setting<'_>], key: &str) -> Option<u16> {
    let name = format!("{}PORT", key.strip_suffix("HOST").filter(|prefix| !prefix.is_empty())?);
    settings.iter().find(|setting| setting.key == name)?.text.parse().ok()
}

pub(crate) fn connections(facts: &Facts, pod: &Object) -> Vec<Connection> {
    if !pod.is_running() || pod.at("/spec/hostNetwork") == true {
        return Vec::new();
    }
    let [node, namespace, name] = [pod.text("/spec/nodeName"), pod.namespace(), pod.name()].map(str::to_owned);
    facts.typed_evidence(Need::Connections { node, namespace, pod: name }).unwrap_or_default()
}

fn connected<'a>(facts: &'a Facts, pod: &'a Object) -> Vec<Use<'a>> {
    let to_use = |connection: Connection| {
        let service = facts.service_at(&connection.address).or_else(|| {
            let selecting = facts.services_selecting(facts.pod_at(&connection.address)?);
            selecting.into_iter().find(|service| service.text("/spec/clusterIP") == "None")
        })?;
        // A closed connection may be from before the Pod or the Service was reconfigured.
        let port = (connection.state != "closed").then_some(connection.port);
        let address = Address { host: service.name().to_owned(), port, is_explicit: true };
        Some(Use { address, service: Some(service), source: None, is_unanswered: connection.state == "connecting" })
    };
    connections(facts, pod).into_iter().filter_map(to_use).collect()
}

/// Joins what is known about one host and port.
pub(crate) fn merge(mut uses: Vec<Use<'_>>) -> Vec<Use<'_>> {
    uses.sort_by_key(|it| (it.source.is_none(), !it.address.is_explicit, it.address.port.is_none()));
    let mut merged = Vec::<Use<'_>>::new();
    for next in uses {
        let is_same = |known: &&mut Use<'_>| {
            let is_same_service = known.service.zip(next.service).is_some_and(|(a, b)| std::ptr::eq(a, b));
            let ports = known.address.port.zip(next.address.port);
            (known.address.host == next.address.host || is_same_service && next.source.is_none())
                && ports.is_none_or(|(a, b)| a == b)
        };
        match merged.iter_mut().find(is_same) {
            Some(known) => {
                known.address.port = known.address.port.or(next.address.port);
                known.address.is_explicit |= next.address.is_explicit;
                known.is_unanswered |= next.is_unanswered;
            }
            None => merged.push(next),
        }
    }
    merged.sort_by_key(|it| it.service.is_none());
    merged.truncate(MAX_USES);
    merged
}
