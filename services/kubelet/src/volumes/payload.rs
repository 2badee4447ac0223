//! The files that a volume contains.

use super::certificates::Credential;
use super::credentials::Credentials;
use super::trust;
use crate::api::Objects;
use crate::error::{Error, Result};
use crate::model::downward::{self, DownwardValues};
use crate::model::view::spec;
use k8s_openapi::api::core::v1::{
    ConfigMap, ConfigMapVolumeSource, Container, DownwardAPIVolumeFile, DownwardAPIVolumeSource, KeyToPath, Pod,
    PodCertificateProjection, ProjectedVolumeSource, Secret, SecretVolumeSource, ServiceAccountTokenProjection,
};
use std::collections::BTreeMap;

/// One file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct File {
    pub(super) data: Vec<u8>,
    pub(super) mode: u32,
    pub(super) owner: Option<u32>,
}

/// Files by their path in the volume.
pub(super) type Payload = BTreeMap<String, File>;

const DEFAULT_MODE: i32 = 0o644;

/// Where the contents come from.
pub(super) struct Sources<'a> {
    pub(super) pod: &'a Pod,
    pub(super) downward_values: &'a DownwardValues,
    pub(super) objects: &'a dyn Objects,
    pub(super) credentials: &'a mut Credentials,
    pub(super) volume: &'a str,
}

impl Sources<'_> {
    fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(super) async fn config_map_volume(&self, source: &ConfigMapVolumeSource) -> Result<Payload> {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let optional = source.optional == Some(true);
        self.config_map(&source.name, source.items.as_deref(), optional, mode).await
    }

    async fn config_map(&self, name: &str, items: Option<&[KeyToPath]>, optional: bool, mode: i32) -> Result<Payload> {
        let map = match self.objects.config_map(self.namespace(), name).await {
            Ok(map) => map,
            Err(error) if optional && error.is_not_found() => return Ok(Payload::new()),
            Err(error) => return Err(error),
        };
        select(&config_map_data(&map), items, optional, mode, "config")
    }

    pub(super) async fn secret_volume(&self, source: &SecretVolumeSource) -> Result<Payload> {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let name = source.secret_name.as_deref().unwrap_or_default();
        self.secret(name, source.items.as_deref(), source.optional == Some(true), mode).await
    }

    async fn secret(&self, name: &str, items: Option<&[KeyToPath]>, optional: bool, mode: i32) -> Result<Payload> {
        let secret = match self.objects.secret(self.namespace(), name).await {
            Ok(secret) => secret,
            Err(error) if optional && error.is_not_found() => return Ok(Payload::new()),
            Err(error) => return Err(error),
        };
        select(&secret_data(&secret), items, optional, mode, "secret")
    }

    pub(super) fn downward_volume(&self, source: &DownwardAPIVolumeSource) -> Result<Payload> {
        self.downward(source.items.as_deref().unwrap_or_default(), source.default_mode.unwrap_or(DEFAULT_MODE))
    }

    fn downward(&self, items: &[DownwardAPIVolumeFile], mode: i32) -> Result<Payload> {
        let mut payload = Payload::new();
        for item in items {
            let text = if let Some(selector) = &item.field_ref {
                downward::field(self.pod, selector, self.downward_values)?
            } else if let Some(selector) = &item.resource_field_ref {
                downward::resource(self.pod, &Container::default(), selector, self.downward_values)?
            } else {
                String::new()
            };
            payload.insert(item.path.clone(), file(text.into_bytes(), item.mode.unwrap_or(mode)));
        }
        Ok(payload)
    }

    pub(super) async fn projected_volume(&mut self, source: &ProjectedVolumeSource) -> Result<Payload> {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let mut payload = Payload::new();
        for (index, projection) in source.sources.iter().flatten().enumerate() {
            if let Some(source) = &projection.config_map {
                let optional = source.optional == Some(true);
                payload.extend(self.config_map(&source.name, source.items.as_deref(), optional, mode).await?);
            } else if let Some(source) = &projection.secret {
                let optional = source.optional == Some(true);
                payload.extend(self.secret(&source.name, source.items.as_deref(), optional, mode).await?);
            } else if let Some(source) = &projection.downward_api {
                payload.extend(self.downward(source.items.as_deref().unwrap_or_default(), mode)?);
            } else if let Some(source) = &projection.service_account_token {
                let token = self.token(source, mode).await?;
                payload.insert(source.path.clone(), token);
            } else if let Some(source) = &projection.cluster_trust_bundle {
                let anchors = trust::trust_anchors(source, self.objects).await?;
                payload.insert(source.path.clone(), self.restricted_file(anchors, mode));
            } else if let Some(source) = &projection.pod_certificate {
                payload.extend(self.certificate(index, source, mode).await?);
            } else {
                return Err(Error::Pod(format!("volume {}: unsupported projection", self.volume)));
            }
        }
        Ok(payload)
    }

    async fn token(&mut self, source: &ServiceAccountTokenProjection, mode: i32) -> Result<File> {
        let token = self.credentials.tokens.get(self.pod, source, self.objects).await?;
        Ok(self.restricted_file(token.into_bytes(), mode))
    }

    /// The key, the certificate chain and the bundle of both, at the specified paths.
    async fn certificate(&mut self, index: usize, source: &PodCertificateProjection, mode: i32) -> Result<Payload> {
        let id = (self.volume.to_owned(), index);
        let Credential { key, chain, .. } =
            self.credentials.certificates.get(self.pod, id, source, self.objects).await?;
        let files = [
            (&source.credential_bundle_path, format!("{key}{chain}")),
            (&source.key_path, key),
            (&source.certificate_chain_path, chain),
        ];
        let requested =
            files.into_iter().filter_map(|(path, text)| Some((path.clone().filter(|p| !p.is_empty())?, text)));
        Ok(requested.map(|(path, text)| (path, self.restricted_file(text.into_bytes(), mode))).collect())
    }

    /// A file restricted to the containers' common user or the Pod's `fsGroup`. Without either, it gets `mode`.
    fn restricted_file(&self, data: Vec<u8>, mode: i32) -> File {
        let owner = common_user(self.pod);
        let group = spec(self.pod).security_context.as_ref().and_then(|context| context.fs_group);
        let mode = if owner.is_some() || group.is_some() { 0o600 } else { mode };
        File { owner, ..file(data, mode) }
    }
}

/// The user that all of the Pod's containers run as, if each has the same one specified.
fn common_user(pod: &Pod) -> Option<u32> {
    let pod_user = spec(pod).security_context.as_ref().and_then(|context| context.run_as_user);
    let mut users = spec(pod)
        .containers
        .iter()
        .chain(spec(pod).init_containers.iter().flatten())
        .map(|container| container.security_context.as_ref().and_then(|context| context.run_as_user).or(pod_user));
    let first = users.next()??;
    users.all(|user| user == Some(first)).then(|| u32::try_from(first).ok()).flatten()
}

fn file(data: Vec<u8>, mode: i32) -> File {
    File { data, mode: mode.unsigned_abs() & 0o7777, owner: None }
}

fn config_map_data(map: &ConfigMap) -> BTreeMap<&str, Vec<u8>> {
    let text = map.data.iter().flatten().map(|(key, value)| (key.as_str(), value.clone().into_bytes()));
    let binary = map.binary_data.iter().flatten().map(|(key, value)| (key.as_str(), value.0.clone()));
    text.chain(binary).collect()
}

fn secret_data(secret: &Secret) -> BTreeMap<&str, Vec<u8>> {
    secret.data.iter().flatten().map(|(key, value)| (key.as_str(), value.0.clone())).collect()
}

/// Selects all keys, or only the listed ones at their specified paths.
fn select(
    data: &BTreeMap<&str, Vec<u8>>,
    items: Option<&[KeyToPath]>,
    optional: bool,
    mode: i32,
    kind: &str,
) -> Result<Payload> {
    let items = items.unwrap_or_default();
    if items.is_empty() {
        return Ok(data.iter().map(|(key, value)| ((*key).to_owned(), file(value.clone(), mode))).collect());
    }
    let mut payload = Payload::new();
    for item in items {
        match data.get(item.key.as_str()) {
            Some(value) => {
                payload.insert(item.path.clone(), file(value.clone(), item.mode.unwrap_or(mode)));
            }
            None if optional => {}
            None => return Err(Error::Pod(format!("references non-existent {kind} key: {}", item.key))),
        }
    }
    Ok(payload)
}
