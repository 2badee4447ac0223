//! Builds the authorizers of a [`Configuration`], and reloads a configuration file when it changes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use trireme_service::tasks::{OnPanic, Tasks};

use super::authorizer::{Authorizer, Mode, NamedAuthorizer};
use super::configuration::{Configuration, Entry, WEBHOOK};
use super::node::NodeAuthorizer;
use super::rbac::Rbac;
use super::webhook::Webhook;
use crate::config::AuthorizationArgs;
use crate::error::Error;
use crate::webhooks::Clients;

/// How often the file is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The dependencies for building authorizers.
pub(crate) struct Dependencies {
    /// The node authorizer.
    pub(crate) node: Arc<NodeAuthorizer>,
    /// The RBAC authorizer.
    pub(crate) rbac: Arc<Rbac>,
    /// The HTTP clients for webhooks.
    pub(crate) clients: Clients,
}

/// Keeps the chain in sync with its file.
struct Reloader {
    path: PathBuf,
    dependencies: Dependencies,
    authorizer: Authorizer,
    /// The file's contents when it was last read, or the read error.
    text: Result<Vec<u8>, String>,
    configuration: Configuration,
    /// The non-webhook authorizer types present at startup. A reload cannot remove them or add another type that needs
    /// the cache.
    types: Vec<String>,
}

/// Builds the chain that the flags or the file specify.
pub(crate) fn build(args: &AuthorizationArgs, dependencies: Dependencies, tasks: &Tasks) -> Result<Authorizer, Error> {
    let Some(path) = &args.authorization_config else {
        let configuration = Configuration::from_flags(args).map_err(Error::InvalidFlag)?;
        let chain = dependencies.chain(&configuration).map_err(Error::InvalidFlag)?;
        return Ok(Authorizer::new(chain, dependencies.rbac));
    };
    let reloader = Reloader::new(path.clone(), dependencies)?;
    let authorizer = reloader.authorizer.clone();
    tasks.spawn_until_shutdown("authorization configuration", OnPanic::Shutdown, reloader.run());
    Ok(authorizer)
}

// === impl Dependencies ===

impl Dependencies {
    fn chain(&self, configuration: &Configuration) -> Result<Vec<NamedAuthorizer>, String> {
        let build_authorizer = |entry: &Entry| -> Result<NamedAuthorizer, String> {
            let mode = match (entry.kind.as_str(), &entry.webhook) {
                ("AlwaysAllow", _) => Mode::AlwaysAllow,
                ("AlwaysDeny", _) => Mode::AlwaysDeny,
                ("Node", _) => Mode::Node(self.node.clone()),
                ("RBAC", _) => Mode::Rbac(self.rbac.clone()),
                (WEBHOOK, Some(hook)) => Mode::Webhook(Arc::new(Webhook::new(&entry.name, hook, &self.clients)?)),
                (other, _) => return Err(format!("unknown authorization mode {other} specified")),
            };
            Ok(NamedAuthorizer { name: entry.name.clone(), mode })
        };
        configuration.authorizers.iter().map(build_authorizer).collect()
    }
}

// === impl Reloader ===

impl Reloader {
    fn new(path: PathBuf, dependencies: Dependencies) -> Result<Self, Error> {
        let text = std::fs::read(&path).map_err(|source| Error::ReadConfig { path: path.clone(), source })?;
        let parsed =
            Configuration::read(&text).and_then(|parsed| dependencies.chain(&parsed).map(|chain| (parsed, chain)));
        let (configuration, chain) = parsed.map_err(|reason| Error::InvalidConfig { path: path.clone(), reason })?;
        let types = configuration.authorizers.iter().map(|entry| entry.kind.clone());
        let types = types.filter(|kind| kind != WEBHOOK).collect();
        let authorizer = Authorizer::new(chain, dependencies.rbac.clone());
        Ok(Self { path, dependencies, authorizer, text: Ok(text), configuration, types })
    }

    async fn run(mut self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let text = tokio::fs::read(&self.path).await;
            self.reload(text.map_err(|error| error.to_string()));
        }
    }

    /// Applies the file's current contents. If they are invalid, the chain stays unchanged.
    fn reload(&mut self, text: Result<Vec<u8>, String>) {
        if text == self.text {
            return;
        }
        let outcome = match &text {
            Ok(text) => self.apply(text),
            Err(reason) => Err(reason.clone()),
        };
        self.text = text;
        let path = self.path.display();
        let status = match outcome {
            Ok(()) => {
                tracing::info!(%path, "reloaded the authorization configuration");
                "success"
            }
            Err(reason) => {
                tracing::error!(%path, %reason, "invalid authorization configuration; keeping the previous one");
                "failure"
            }
        };
        metrics::counter!("apiserver_authorization_config_controller_automatic_reloads_total", "status" => status)
            .increment(1);
    }

    fn apply(&mut self, text: &[u8]) -> Result<(), String> {
        let configuration = Configuration::read(text)?;
        let has_type = |kind: &str| configuration.authorizers.iter().any(|entry| entry.kind == kind);
        let missing: Vec<&str> = self.types.iter().map(String::as_str).filter(|kind| !has_type(kind)).collect();
        if !missing.is_empty() {
            return Err(format!("missing required types: [{}]", missing.join(" ")));
        }
        let added = ["Node", "RBAC"]
            .into_iter()
            .find(|kind| has_type(kind) && !self.types.iter().any(|initial| initial == kind));
        if let Some(kind) = added {
            return Err(format!(
                "authorizer type {kind} is not allowed if it was not enabled at initial server startup"
            ));
        }
        if configuration != self.configuration {
            self.authorizer.replace_chain(self.dependencies.chain(&configuration)?);
            self.configuration = configuration;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;
    use crate::auth::testing::Objects;
    use crate::auth::{Attributes, policy};
    use crate::types::{Reader, UserInfo};

    fn file(types: &[&str]) -> Vec<u8> {
        let entries: Vec<_> = types.iter().map(|kind| json!({"type": kind, "name": kind.to_lowercase()})).collect();
        let version = "apiserver.config.k8s.io/v1";
        json!({"apiVersion": version, "kind": "AuthorizationConfiguration", "authorizers": entries})
            .to_string()
            .into_bytes()
    }

    /// Based on upstream's `reloadableAuthorizerResolver`: an invalid file changes nothing.
    #[test]
    fn reloads_the_chain_from_its_file() {
        let (reader, registry): (Arc<dyn Reader>, _) = (Objects::new(Vec::new()), Registry::builtin());
        let dependencies = Dependencies {
            node: Arc::new(NodeAuthorizer::new(reader.clone(), registry, policy::node_rules())),
            rbac: Arc::new(Rbac::new(reader.clone(), registry).unwrap()),
            clients: Clients::new(reader),
        };
        let path = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(path.path(), file(&["RBAC"])).unwrap();
        let mut reloader = Reloader::new(path.path().to_owned(), dependencies).unwrap();
        let authorizer = reloader.authorizer.clone();
        let get = Attributes::resource("get", "", "pods");
        let is_allowed = || authorizer.decider().authorize(&UserInfo::new("alice", &[]), &get).allowed();
        assert!(!is_allowed());
        reloader.reload(Ok(file(&["RBAC", "AlwaysAllow"])));
        assert!(is_allowed());
        for invalid in
            [Ok(file(&["AlwaysDeny"])), Ok(file(&["Node", "RBAC"])), Ok(b"{".to_vec()), Err("gone".to_owned())]
        {
            reloader.reload(invalid);
            assert!(is_allowed());
        }
        reloader.reload(Ok(file(&["RBAC", "AlwaysDeny"])));
        let decision = authorizer.decider().authorize(&UserInfo::new("alice", &[]), &get);
        assert_eq!((decision.allowed(), decision.reason.as_str()), (false, "alwaysdeny: Everything is forbidden."));
    }
}
