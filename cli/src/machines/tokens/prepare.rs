//! Prepares a cluster for joining machines: RBAC, the published CA and settings, and the gateway of `trireme up`.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, anyhow, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{Method, Uri};
use serde_json::{Value, json};
use trireme_cluster::{Replacements, spec::DEFAULT_POD_CIDR};
use trireme_diagnosis::Outcome;
use trireme_inspect::{
    access::{Api, RequestBody},
    manifests,
};
use trireme_lifecycle::{admin::AdminClient, membership::registry, rotation, worker::address};
use trireme_machine::state::{
    self, StateDir,
    joined::{CONFIG_KEY, CONFIG_MAP, ClusterSettings},
};
use trireme_machinery::cidr::GATEWAY_LABEL;
use trireme_pki::Identity;

const RBAC: &[u8] = include_bytes!("rbac.yaml");

/// The values that the user specified. Missing ones are taken from the previous token's settings, or discovered.
pub(super) struct Overrides {
    pub(super) pod_cidr: Option<String>,
    pub(super) resources_endpoint: Option<String>,
}

/// A token pins one CA, and a machine that joined during a rotation would be left out of it.
pub(super) async fn check_keys_are_settled(api: &Api) -> anyhow::Result<()> {
    let is_rotating = get(api, &rotation::record::path()).await?.is_some();
    ensure!(!is_rotating, "the cluster's keys are being rotated; finish `trireme rotate-keys` first");
    Ok(())
}

/// Applies everything but the token, and returns the cluster's CA. `local` is the state directory of a cluster on this
/// host.
pub(super) async fn prepare_cluster(
    api: &Api,
    server: &Uri,
    local: Option<&StateDir>,
    mut overrides: Overrides,
) -> anyhow::Result<String> {
    let root_ca = get(api, "/api/v1/namespaces/kube-public/configmaps/kube-root-ca.crt").await?;
    let ca = root_ca.as_ref().and_then(|map| map["data"]["ca.crt"].as_str());
    let ca = ca.context("the cluster has not published its CA; check that the controllers are running")?;
    if let Some(state) = local {
        mark_gateway(api, state, address::resolve(server)?).await?;
        let port = state.ports()?.get("resources").copied();
        let endpoint = server.host().zip(port).map(|(host, port)| format!("https://{host}:{port}"));
        overrides.resources_endpoint = overrides.resources_endpoint.or(endpoint);
        // The default is no reason to change what an earlier token has specified.
        let range = state.spec()?.and_then(|spec| spec.network.pod_cidr).map(|range| range.to_string());
        overrides.pod_cidr = overrides.pod_cidr.or(range.filter(|range| range != DEFAULT_POD_CIDR));
    }
    let mut settings = resolve_settings(api, overrides).await?;
    if let Some(spec) = local.map(StateDir::spec).transpose()?.flatten() {
        settings.node_dns &= !spec.is_disabled("dns");
        settings.components = Replacements::default().inherit(&spec.components);
    }

    for mut object in manifests::parse("rbac.yaml", RBAC)? {
        if let Some(agents) = object.pointer_mut("/rules/1/resourceNames").and_then(Value::as_array_mut)
            && settings.node_dns
            && agents.contains(&json!(Identity::proxy().common_name))
        {
            agents.push(json!(Identity::dns().common_name));
        }
        apply(api, &object).await?;
    }
    let cluster = json!({"server": server.to_string(), "certificate-authority-data": STANDARD.encode(ca)});
    let kubeconfig = json!({"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]});
    apply(api, &config_map("kube-public", "cluster-info", "kubeconfig", &kubeconfig)).await?;
    apply(api, &config_map("kube-system", CONFIG_MAP, CONFIG_KEY, &serde_json::to_value(settings)?)).await?;
    Ok(ca.to_owned())
}

/// The nodes, the DNS and the API endpoint of `trireme up` are on a private bridge, which others reach through node-1.
async fn mark_gateway(api: &Api, state: &StateDir, address: Ipv4Addr) -> anyhow::Result<()> {
    let cluster = state.cluster()?.context("the state directory holds no cluster")?;
    ensure!(
        cluster.nodes.get(&1) == Some(&true),
        "other machines can join only a cluster whose node-1 uses the host's network: the first one on a host, with at least \
         one node"
    );
    ensure!(
        !address.is_loopback(),
        "the API server's name resolves to {address} here; specify its IP address with --address"
    );
    state::write_atomically(&state.join_address_file(), format!("{address}\n").as_bytes())?;
    let address = match &cluster.member {
        Some(member) if member.has_joined => return Ok(()),
        Some(member) => member.address,
        None => {
            registry::clear(&AdminClient::open(state)?).await?;
            // The API's virtual address moves, and other nodes need the host's own.
            let is_virtual = state.spec()?.is_some_and(|spec| spec.api.address == Some(address));
            ensure!(!is_virtual, "{address} is the API's virtual address; specify this host's own with --address");
            address
        }
    };
    let [pods, _] = state.spec()?.unwrap_or_default().network.ranges()?;
    // The tunnel needs a family in which the Nodes have addresses.
    let label = if pods.iter().any(|range| range.addr().is_ipv4()) {
        address.to_string()
    } else {
        let ipv6 = trireme_machine::host::ipv6_beside(address);
        let ipv6 =
            ipv6.with_context(|| format!("the cluster has only IPv6, but the interface of {address} has none"))?;
        ipv6.segments().map(|group| format!("{group:x}")).join("-")
    };
    let patch = json!({"metadata": {"labels": {GATEWAY_LABEL: label}}});
    let body = RequestBody::new("application/merge-patch+json", &patch);
    let name = cluster.node_name(1);
    let response = api.call(Method::PATCH, &format!("/api/v1/nodes/{name}"), "application/json", Some(body)).await;
    response.map(drop).map_err(|outcome| anyhow!("failed to label {name}: {outcome}"))
}

async fn resolve_settings(api: &Api, overrides: Overrides) -> anyhow::Result<ClusterSettings> {
    let previous = get(api, &format!("/api/v1/namespaces/kube-system/configmaps/{CONFIG_MAP}")).await?;
    let previous = previous.and_then(|map| serde_json::from_str(map["data"][CONFIG_KEY].as_str()?).ok());
    let mut settings = match previous {
        Some(previous) => previous,
        None => discover(api).await?,
    };
    settings.pod_cidr = overrides.pod_cidr.unwrap_or(settings.pod_cidr);
    ensure!(
        settings.cluster_dns.is_ipv4() || settings.pod_cidr.contains(':'),
        "the cluster's Services have IPv6 addresses; specify its Pod ranges with --pod-cidr"
    );
    settings.resources_endpoint = overrides.resources_endpoint.or(settings.resources_endpoint);
    Ok(settings)
}

async fn discover(api: &Api) -> anyhow::Result<ClusterSettings> {
    let cluster_ip = async |namespace: &str, name: &str| {
        let service = get(api, &format!("/api/v1/namespaces/{namespace}/services/{name}")).await?;
        anyhow::Ok(service.and_then(|service| service["spec"]["clusterIP"].as_str()?.parse::<IpAddr>().ok()))
    };
    let dns = cluster_ip("kube-system", "kube-dns").await?;
    let api_ip = cluster_ip("default", "kubernetes").await?.context("the Service kubernetes has no address")?;
    // By convention, the tenth address of the Service range.
    let cluster_dns = dns.unwrap_or_else(|| match api_ip {
        IpAddr::V4(api_ip) => IpAddr::V4(api_ip.to_bits().saturating_add(9).into()),
        IpAddr::V6(api_ip) => IpAddr::V6(api_ip.to_bits().saturating_add(9).into()),
    });
    let mut settings = ClusterSettings::new(DEFAULT_POD_CIDR.to_owned(), cluster_dns);
    settings.node_dns = dns.is_none();
    Ok(settings)
}

fn config_map(namespace: &str, name: &str, key: &str, value: &Value) -> Value {
    let metadata = json!({"namespace": namespace, "name": name});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {key: format!("{value:#}\n")}})
}

async fn get(api: &Api, path: &str) -> anyhow::Result<Option<Value>> {
    match api.get(path).await {
        Ok(response) => Ok(Some(response.body)),
        Err(Outcome::Refused(status)) if status.code == 404 => Ok(None),
        Err(outcome) => Err(anyhow!("failed to read {path}: {outcome}")),
    }
}

/// Applies an object of a kind that has a regular plural.
pub(super) async fn apply(api: &Api, object: &Value) -> anyhow::Result<Value> {
    let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let (version, kind, name) = (text("/apiVersion"), text("/kind"), text("/metadata/name"));
    let prefix = if version == "v1" { "api" } else { "apis" };
    let scope = match text("/metadata/namespace") {
        "" => String::new(),
        namespace => format!("/namespaces/{namespace}"),
    };
    let resource = format!("{}s", kind.to_lowercase()).replace("policys", "policies");
    let path = format!("/{prefix}/{version}{scope}/{resource}/{name}?fieldManager=trireme&force=true");
    let body = RequestBody::new("application/apply-patch+yaml", object);
    let response = api.call(Method::PATCH, &path, "application/json", Some(body)).await;
    response.map(|response| response.body).map_err(|outcome| anyhow!("failed to apply {kind} {name}: {outcome}"))
}
