//! Publishes `kube-system/extension-apiserver-authentication`, with which extension API servers authenticate their
//! callers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Map, Value, json};
use trireme_kinds::Kind;
use trireme_machinery::status::Status;

use super::ensure::ensure;
use super::{BootstrapController, ControllerContext};
use crate::config::Config;
use crate::error::Error;
use crate::types::Objects;

/// The controller that publishes the authentication configuration.
pub(crate) struct AuthenticationConfig {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
    config: Arc<Config>,
}

impl AuthenticationConfig {
    /// Creates the controller, which publishes the CAs and request headers that the flags configure.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        // Report unreadable files at startup.
        config_map_data(&deps.config)?;
        let (objects, config) = (deps.objects.clone(), deps.config.clone());
        Ok(Self { objects, kind: deps.kind("", "configmaps")?, config })
    }
}

fn config_map_data(config: &Config) -> Result<Map<String, Value>, Error> {
    let mut data = Map::new();
    let mut add_file = |key: &str, path: Option<&std::path::PathBuf>| -> Result<(), Error> {
        if let Some(path) = path {
            let text =
                std::fs::read_to_string(path).map_err(|source| Error::ReadConfig { path: path.clone(), source })?;
            data.insert(key.to_owned(), json!(text));
        }
        Ok(())
    };
    add_file("client-ca-file", config.client_ca_file.as_ref())?;
    add_file("requestheader-client-ca-file", config.requestheader_client_ca_file.as_ref())?;
    if config.requestheader_client_ca_file.is_some() {
        let lists = [
            ("requestheader-allowed-names", &config.requestheader_allowed_names),
            ("requestheader-extra-headers-prefix", &config.requestheader_extra_headers_prefix),
            ("requestheader-group-headers", &config.requestheader_group_headers),
            ("requestheader-uid-headers", &config.requestheader_uid_headers),
            ("requestheader-username-headers", &config.requestheader_username_headers),
        ];
        for (key, list) in lists {
            data.insert(key.to_owned(), json!(json!(list).to_string()));
        }
    }
    Ok(data)
}

#[async_trait]
impl BootstrapController for AuthenticationConfig {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/start-cluster-authentication-info-controller"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(60)
    }

    async fn run(&self) -> Result<(), Status> {
        // The files may have changed.
        let data = config_map_data(&self.config)?;
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"namespace": "kube-system", "name": "extension-apiserver-authentication"},
            "data": data,
        });
        let reconcile = |value: &mut Value| {
            for (key, text) in &data {
                value["data"][key] = text.clone();
            }
        };
        ensure(self.objects.as_ref(), self.health_check_name(), &self.kind, &object, reconcile).await
    }
}
