//! Reads an EncryptionConfiguration, with the rules and messages of upstream's `ValidateEncryptionConfiguration`.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use trireme_machinery::duration;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::path::Path;

use super::cipher::Algorithm;
use super::{Encryption, Provider, wildcards};
use crate::document;
use crate::storage::kms::Kms;

/// Replaces a secret in messages.
const REDACTED: &str = "REDACTED";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Configuration {
    resources: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Rule {
    resources: Vec<String>,
    providers: Vec<ProviderConfig>,
}

/// A provider. Exactly one field must be set.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProviderConfig {
    aesgcm: Option<Keys>,
    aescbc: Option<Keys>,
    secretbox: Option<Keys>,
    kms: Option<KmsConfig>,
    identity: Option<Identity>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Keys {
    keys: Vec<Key>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Key {
    name: String,
    secret: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct KmsConfig {
    api_version: String,
    name: String,
    endpoint: String,
    timeout: Option<String>,
    cachesize: Option<i32>,
}

/// The configuration parsed so far, and its errors.
#[derive(Default)]
struct Builder {
    encryption: Encryption,
    errors: ErrorList,
}

/// Parses a configuration, or returns all of its errors.
pub(super) fn parse(text: &[u8]) -> Result<Encryption, String> {
    let Configuration { resources: rules } =
        document::parse_strict(text, "EncryptionConfiguration", &["apiserver.config.k8s.io/v1"])
            // The kind's name before 1.13, which upstream still accepts.
            .or_else(|reason| document::parse_strict(text, "EncryptionConfig", &["v1"]).map_err(|_| reason))?;
    let (mut builder, field_path) = (Builder::default(), Path::new("resources"));
    builder.require_non_empty(&rules, &field_path);
    for (index, rule) in rules.iter().enumerate() {
        builder.rule(rule, &field_path.index(index));
    }
    if builder.errors.is_empty() { Ok(builder.encryption) } else { Err(field::aggregate(&builder.errors)) }
}

impl Builder {
    fn require_non_empty<T>(&mut self, list: &[T], field_path: &Path) {
        if list.is_empty() {
            self.errors.push(field::required(field_path, format!("at least one {field_path} is required")));
        }
    }

    fn rule(&mut self, rule: &Rule, field_path: &Path) {
        let resources = self.resources(&rule.resources, &field_path.child("resources"));
        let field_path = field_path.child("providers");
        self.require_non_empty(&rule.providers, &field_path);
        let configs = rule.providers.iter().enumerate();
        let providers: Vec<_> =
            configs.flat_map(|(index, config)| self.providers(config, &field_path.index(index))).collect();
        // A resource listed in several rules gets the providers of all of them.
        for resource in resources {
            self.encryption.resources.entry(resource).or_default().extend(providers.iter().cloned());
        }
    }

    fn resources(&mut self, names: &[String], field_path: &Path) -> Vec<GroupResource> {
        self.require_non_empty(names, field_path);
        let resources: Vec<GroupResource> = names.iter().map(|name| parse_resource(name)).collect();
        for (index, (name, resource)) in names.iter().zip(&resources).enumerate() {
            if resources[..index].contains(resource) {
                self.errors.push(field::invalid(
                    field_path,
                    names,
                    "the same resource cannot be specified multiple times",
                ));
            }
            for wildcard in wildcards(resource) {
                if wildcard != *resource && resources.contains(&wildcard) {
                    let reason = "using overlapping resources such as 'secrets' and '*.' in the same resource list is not \
                               allowed as they will be masked";
                    self.errors.push(field::invalid(field_path, names, reason));
                }
                if self.encryption.resources.contains_key(&wildcard) {
                    let reason = format!("resource {name:?} is masked by earlier rule \"*.{}\"", wildcard.group);
                    self.errors.push(field::invalid(&field_path.index(index), name, reason));
                }
            }
            self.errors.extend(
                name_error(name, resource).map(|reason| field::invalid(&field_path.index(index), name, reason)),
            );
        }
        resources
    }

    /// Returns one provider per key.
    fn providers(&mut self, config: &ProviderConfig, field_path: &Path) -> Vec<Provider> {
        let reason = match (&config.aesgcm, &config.aescbc, &config.secretbox, &config.kms, &config.identity) {
            (Some(keys), None, None, None, None) => return self.keys(Algorithm::AesGcm, keys, field_path),
            (None, Some(keys), None, None, None) => return self.keys(Algorithm::AesCbc, keys, field_path),
            (None, None, Some(keys), None, None) => return self.keys(Algorithm::Secretbox, keys, field_path),
            (None, None, None, Some(plugin), None) => {
                return Vec::from_iter(self.plugin(plugin, &field_path.child("kms")));
            }
            (None, None, None, None, Some(_)) => return vec![Provider::Identity],
            (None, None, None, None, None) => {
                "provider does not contain any of the expected providers: KMS, AESGCM, AESCBC, Secretbox, Identity"
            }
            _ => "more than one provider specified in a single element, should split into different list elements",
        };
        self.errors.push(field::invalid(field_path, REDACTED, reason));
        Vec::new()
    }

    fn keys(&mut self, algorithm: Algorithm, Keys { keys }: &Keys, field_path: &Path) -> Vec<Provider> {
        let field_path = field_path.child(algorithm.name()).child("keys");
        if keys.is_empty() {
            self.errors.push(field::required(&field_path, "at least one keys is required"));
        }
        keys.iter().enumerate().filter_map(|(index, key)| self.key(algorithm, key, &field_path.index(index))).collect()
    }

    fn key(&mut self, algorithm: Algorithm, Key { name, secret }: &Key, field_path: &Path) -> Option<Provider> {
        for (field_name, text) in [("name", name), ("secret", secret)] {
            if text.is_empty() {
                let reason = format!("{field_name} is a mandatory field for a key");
                self.errors.push(field::required(&field_path.child(field_name), reason));
                return None;
            }
        }
        // Go's decoder skips line breaks.
        let cipher = match STANDARD.decode(secret.replace(['\r', '\n'], "")) {
            Ok(secret) => algorithm.with_key(&secret).map_err(|lengths| {
                format!("secret is not of the expected length, got {}, expected one of {lengths}", secret.len())
            }),
            Err(_) => Err("secrets must be base64 encoded".to_owned()),
        };
        let cipher = cipher
            .map_err(|reason| self.errors.push(field::invalid(&field_path.child("secret"), REDACTED, reason)))
            .ok()?;
        Some(Provider::Key { prefix: format!("k8s:enc:{}:v1:{name}:", algorithm.name()), cipher: Arc::from(cipher) })
    }

    fn plugin(&mut self, plugin: &KmsConfig, field_path: &Path) -> Option<Provider> {
        let KmsConfig { api_version, name, endpoint, timeout, cachesize } = plugin;
        if name.is_empty() {
            self.errors.push(field::required(&field_path.child("name"), "name is a mandatory field for a provider"));
        }
        if let Some(size) = cachesize {
            self.errors.push(field::invalid(&field_path.child("cachesize"), size, "cachesize is not supported in v2"));
        }
        let mut reject = |key: &str, text: &str, reason: &str| {
            self.errors.push(field::invalid(&field_path.child(key), text, reason))
        };
        // Upstream has v1 behind a feature gate that is off.
        if api_version != "v2" {
            reject("apiVersion", api_version, "unsupported apiVersion for KMS provider, only v2 is supported");
        }
        if name.contains(':') {
            reject("name", name, &format!("invalid KMS provider name {name}, must not contain ':'"));
        }
        if self.encryption.plugins.iter().any(|other| other.name() == name) {
            reject("name", name, &format!("duplicate KMS provider name {name}, names must be unique"));
        }
        let timeout = timeout.as_deref().unwrap_or("3s");
        let nanos = duration::parse(timeout).ok().filter(|nanos| *nanos > 0).map(i64::unsigned_abs);
        if nanos.is_none() {
            reject("timeout", timeout, "timeout should be a positive value");
        }
        let Some(path) = endpoint.strip_prefix("unix:///") else {
            reject("endpoint", endpoint, "only unix is supported, with the absolute path of a socket");
            return None;
        };
        // `unix:///@name` is in Linux's abstract namespace.
        let socket = path.strip_prefix('@').map_or_else(|| format!("/{path}"), |name| format!("\0{name}"));
        let kms = Kms::new(name, socket.into(), Duration::from_nanos(nanos?), self.encryption.plugin_healthy.clone());
        self.encryption.plugins.push(kms.clone());
        Some(Provider::Kms(kms))
    }
}

/// Parses a name such as `deployments.apps`. `secrets` and `*.` are in the core group.
fn parse_resource(name: &str) -> GroupResource {
    let (resource, group) = name.split_once('.').unwrap_or((name, ""));
    GroupResource::new(group, resource)
}

/// Returns why a plausible-looking name would encrypt nothing.
fn name_error(name: &str, resource: &GroupResource) -> Option<&'static str> {
    Some(match (name, resource.group.as_str()) {
        _ if name.chars().any(char::is_uppercase) => "resource name should not contain capital letters",
        ("*", _) => "use '*.' to encrypt all the resources from core API group or *.* to encrypt all resources",
        ("apiserveripinfo" | "serviceipallocations" | "servicenodeportallocations", _) => {
            "resources which do not have REST API/s cannot be encrypted"
        }
        (_, "events.k8s.io") => {
            "'*.events.k8s.io' objects are stored using the 'events' API group in etcd. Use 'events' instead in the config file"
        }
        (_, "extensions") => "'extensions' group has been removed and cannot be used for encryption",
        (_, "*") if name != "*.*" => "encrypting the same resource across groups is not supported",
        _ => return None,
    })
}
