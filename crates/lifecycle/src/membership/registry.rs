//! The ConfigMap from which every agent learns the control plane's machines. Each machine writes its own key.
//!
//! Its annotations hold the generation of the store, and the name of each machine that is joining.

use std::{collections::BTreeMap, net::Ipv4Addr};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use trireme_cluster::failover::{CONFIG_MAP, Server};
use trireme_machine::state::generation::Generation;

use crate::admin::AdminClient;

const GENERATION: &str = "trireme.dev/generation";
/// The prefix of an annotation whose name is an address, and whose value is a machine's name.
const JOINING: &str = "joining.trireme.dev/";

/// The contents of the ConfigMap.
#[derive(Debug, Default)]
pub struct Registry {
    /// The machines by name.
    pub servers: BTreeMap<String, Server>,
    /// The names of the machines that have begun to join, by address.
    pub joining: BTreeMap<Ipv4Addr, String>,
    /// The generation of the store.
    pub generation: Generation,
    /// The ConfigMap's `resourceVersion`, if it exists.
    pub version: Option<u64>,
}

impl Registry {
    /// Skips invalid entries.
    pub fn parse(config_map: &Value) -> Self {
        let strings = |value: &Value| serde_json::from_value::<BTreeMap<String, String>>(value.clone()).ok();
        let annotations = strings(&config_map["metadata"]["annotations"]).unwrap_or_default();
        let claim = |(key, name): (&String, &String)| Some((key.strip_prefix(JOINING)?.parse().ok()?, name.clone()));
        Self {
            servers: Server::parse_all(&strings(&config_map["data"]).unwrap_or_default()),
            joining: annotations.iter().filter_map(claim).collect(),
            generation: annotations.get(GENERATION).and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default(),
            version: config_map["metadata"]["resourceVersion"].as_str().and_then(|it| it.parse().ok()),
        }
    }

    /// The name and address of every machine, registered or joining.
    pub fn machines(&self) -> impl Iterator<Item = (&str, Ipv4Addr)> {
        let registered = self.servers.iter().map(|(name, server)| (name.as_str(), server.address));
        registered.chain(self.joining.iter().map(|(address, name)| (name.as_str(), *address)))
    }

    /// Fails if another machine has this name, or a registered one this address.
    pub fn check_is_free(&self, name: &str, address: Ipv4Addr) -> anyhow::Result<()> {
        let remedy = "If that machine no longer exists, run";
        if let Some((_, other)) = self.machines().find(|(it, other)| *it == name && *other != address) {
            bail!(
                "the control plane already has a machine named {name}, at {other}; choose another name with --node-name. \
                 {remedy} `trireme remove {name}` on one of the others"
            );
        }
        if let Some((other, _)) = self.servers.iter().find(|(_, server)| server.address == address) {
            bail!(
                "the control plane already has {other} at {address}. {remedy} `trireme remove {other}` on one of the others"
            );
        }
        Ok(())
    }
}

fn path() -> String {
    format!("/api/v1/namespaces/kube-system/configmaps/{CONFIG_MAP}")
}

/// Reads it from the API server's cache, which works without a quorum.
pub async fn read(api: &AdminClient) -> anyhow::Result<Registry> {
    Ok(Registry::parse(&api.get(&format!("{}?resourceVersion=0", path())).await?))
}

/// Reads its latest version. It is empty if the control plane is one host.
pub async fn read_latest(api: &AdminClient) -> anyhow::Result<Registry> {
    Ok(Registry::parse(&api.get_opt(&path()).await?.unwrap_or_default()))
}

/// Reserves a name for a machine that joins, so that only one of several with that name can. Returns the store's
/// generation, which may be newer than the token.
pub(crate) async fn reserve(api: &AdminClient, name: &str, address: Ipv4Addr) -> anyhow::Result<Generation> {
    const ATTEMPTS: usize = 10;
    let mut result = Ok(());
    for _ in 0..ATTEMPTS {
        let config_map = api.get(&path()).await?;
        let registry = Registry::parse(&config_map);
        registry.check_is_free(name, address)?;
        let version = &config_map["metadata"]["resourceVersion"];
        let metadata = json!({"resourceVersion": version, "annotations": {format!("{JOINING}{address}"): name}});
        result = api.merge(&path(), &json!({"metadata": metadata})).await;
        if result.is_ok() {
            return Ok(registry.generation);
        }
    }
    result.map(|()| Generation::default()).context("failed to reserve the machine's name")
}

/// Adds or updates a machine.
pub(crate) async fn register(
    api: &AdminClient,
    name: &str,
    server: &Server,
    generation: &Generation,
) -> anyhow::Result<()> {
    let metadata = json!({"namespace": "kube-system", "name": CONFIG_MAP});
    api.apply(&path(), &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})).await?;
    let mut annotations = json!({format!("{JOINING}{}", server.address): null});
    if *generation != Generation::default() {
        annotations[GENERATION] = serde_json::to_string(generation)?.into();
    }
    let data = json!({name: serde_json::to_string(server)?});
    api.merge(&path(), &json!({"metadata": {"annotations": annotations}, "data": data})).await
}

/// Removes a machine, or the reservation of its name.
pub(crate) async fn unregister(api: &AdminClient, name: &str, address: Ipv4Addr) -> anyhow::Result<()> {
    let metadata = json!({"annotations": {format!("{JOINING}{address}"): null}});
    api.merge(&path(), &json!({"metadata": metadata, "data": {name: null}})).await
}

/// Removes the list, which in a restored cluster names the original's machines.
pub async fn clear(api: &AdminClient) -> anyhow::Result<()> {
    api.delete(&path()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_belongs_to_one_address_from_the_start_of_its_join() {
        let registry = Registry::parse(&json!({
            "metadata": {"annotations": {"joining.trireme.dev/192.0.2.3": "ubuntu"}},
            "data": {"b": r#"{"address": "192.0.2.2", "port": 6443, "resourcesPort": 6444}"#},
        }));
        let refusal = |name, n| registry.check_is_free(name, [192, 0, 2, n].into()).err().map(|it| it.to_string());
        assert!(refusal("ubuntu", 4).unwrap().contains("`trireme remove ubuntu`"));
        assert!(refusal("b", 4).unwrap().contains("`trireme remove b`"));
        assert!(refusal("replacement", 2).unwrap().contains("`trireme remove b`"));
        assert_eq!(refusal("ubuntu", 3), None, "an interrupted join can be repeated");
        assert_eq!(refusal("c", 4), None);
    }
}
