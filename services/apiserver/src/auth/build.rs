//! Builds the authenticator and the authorizer from the flags.

use std::sync::Arc;
use std::time::Duration;

use trireme_kinds::Registry;
use trireme_service::access::IdentityHeaders;
use trireme_service::tasks::{OnPanic, Tasks};

use super::anonymous::Anonymous;
use super::authenticator::Authenticator;
use super::authorizer::Authorizer;
use super::bootstrap::BootstrapTokens;
use super::certificate::CertificateAuthority;
use super::chain::{self, Dependencies};
use super::front_proxy::FrontProxy;
use super::node::NodeAuthorizer;
use super::oidc::{self, ServerSettings, Settings};
use super::policy;
use super::rbac::Rbac;
use super::remote::CachedAuthenticator;
use super::removed_nodes::RemovedNodes;
use super::token_file::TokenFile;
use super::token_webhook::TokenWebhook;
use crate::config::Config;
use crate::error::Error;
use crate::tokens::ServiceAccountTokens;
use crate::tokens::flags::{audiences, verifying_keys};
use crate::types::Reader;
use crate::webhooks::{Clients, RemoteWebhook};

/// How long the result for an issuer's token is cached.
const CACHE_TTL: Duration = Duration::from_secs(10);

/// The authenticator and the authorizer.
#[derive(Clone)]
pub(crate) struct AuthComponents {
    /// Authenticates requests.
    pub(crate) authenticator: Authenticator,
    /// Authorizes requests.
    pub(crate) authorizer: Authorizer,
}

/// Builds both from the flags. All objects come from `reader`, webhooks are called through `clients`, and `server` is
/// this replica's name.
pub(crate) fn build(
    config: &Config,
    reader: &Arc<dyn Reader>,
    registry: &Registry,
    clients: &Clients,
    tasks: &Tasks,
    server: &str,
) -> Result<AuthComponents, Error> {
    let rules = policy::node_rules();
    let node = Arc::new(NodeAuthorizer::new(reader.clone(), registry, rules));
    let rbac =
        Rbac::new(reader.clone(), registry).ok_or_else(|| Error::MissingKind("roles or role bindings".into()))?;
    let dependencies = Dependencies { node, rbac: Arc::new(rbac), clients: clients.clone() };
    let authorizer = chain::build(&config.authorization, dependencies, tasks)?;

    let settings = config.tokens.settings()?;
    let anonymous = anonymous(config, &settings)?;
    let mut authenticator = Authenticator { anonymous, ..Authenticator::default() };
    if let Some(path) = &config.client_ca_file {
        authenticator.certificates = Some(CertificateAuthority::from_file(path)?);
        authenticator.removed_nodes = RemovedNodes::new(reader.clone(), registry).map(Arc::new);
    }
    if let Some(path) = &config.requestheader_client_ca_file {
        authenticator.front_proxy = Some(Arc::new(FrontProxy {
            ca: CertificateAuthority::from_file(path)?,
            allowed_names: config.requestheader_allowed_names.clone(),
            headers: IdentityHeaders {
                username: config.requestheader_username_headers.clone(),
                uid: config.requestheader_uid_headers.clone(),
                groups: config.requestheader_group_headers.clone(),
                extra_prefixes: config.requestheader_extra_headers_prefix.clone(),
            },
        }));
    }
    if let Some(path) = &config.token_auth_file {
        authenticator.tokens = Arc::new(TokenFile::load(path).map_err(Error::InvalidFlag)?);
    }
    authenticator.audiences = audiences(config);
    let keys = verifying_keys(config)?;
    if !keys.is_empty() {
        let issuers = config.service_account_issuer.clone();
        let tokens = ServiceAccountTokens::new(reader.clone(), registry, keys, issuers, audiences(config));
        authenticator.service_accounts = tokens.map(Arc::new);
    }
    if config.enable_bootstrap_token_auth {
        authenticator.bootstrap = BootstrapTokens::new(reader.clone(), registry).map(Arc::new);
    }
    authenticator.external.extend(issuers(config, settings, tasks, server)?);
    authenticator.external.extend(webhook(config, clients)?);
    Ok(AuthComponents { authenticator, authorizer })
}

/// The anonymous access setting, from either the flag or the file but not both.
fn anonymous(config: &Config, settings: &Settings) -> Result<Anonymous, Error> {
    let flag = match (&settings.anonymous, config.anonymous_auth) {
        (Some(_), Some(_)) => {
            let reason = "--anonymous-auth flag cannot be set when anonymous field is configured in authentication configuration file";
            return Err(Error::InvalidFlag(format!("anonymous: Forbidden: {reason}")));
        }
        (Some(configured), None) => return Ok(configured.into()),
        (None, flag) => flag.unwrap_or(true),
    };
    if flag && config.authorization.authorization_mode.iter().any(|mode| mode == "AlwaysAllow") {
        tracing::warn!("anonymous authentication disabled: not allowed with --authorization-mode=AlwaysAllow");
        return Ok(Anonymous::Disabled);
    }
    Ok(if flag { Anonymous::AllPaths } else { Anonymous::Disabled })
}

/// The OpenID Connect authenticator, if issuers can be configured.
fn issuers(
    config: &Config,
    settings: Settings,
    tasks: &Tasks,
    server: &str,
) -> Result<Option<Arc<CachedAuthenticator>>, Error> {
    let file = &config.tokens.authentication_config;
    if settings.jwt.is_empty() && file.is_none() {
        return Ok(None);
    }
    let server_settings = ServerSettings {
        issuers: config.service_account_issuer.clone(),
        audiences: audiences(config),
        algorithms: config.tokens.algorithms()?,
        server: server.to_owned(),
    };
    let (issuers, reloader) = oidc::init(settings, file.as_deref(), server_settings).map_err(|reason| match file {
        Some(path) => Error::InvalidConfig {
            path: path.clone(),
            reason: format!("invalid authentication configuration: {reason}"),
        },
        None => Error::InvalidFlag(format!("invalid authentication configuration: {reason}")),
    })?;
    tasks.spawn_until_shutdown("authentication configuration", OnPanic::Shutdown, reloader.run());
    Ok(Some(Arc::new(CachedAuthenticator::new(issuers, CACHE_TTL, Duration::ZERO))))
}

/// The token authentication webhook, if configured.
fn webhook(config: &Config, clients: &Clients) -> Result<Option<Arc<CachedAuthenticator>>, Error> {
    let args = &config.tokens;
    let Some(path) = &args.authentication_token_webhook_config_file else { return Ok(None) };
    let webhook = TokenWebhook {
        remote: RemoteWebhook::load(clients, path).map_err(Error::InvalidFlag)?,
        version: args.authentication_token_webhook_version.clone(),
        audiences: audiences(config),
        initial_backoff: Duration::from_millis(500),
    };
    let ttl = args.authentication_token_webhook_cache_ttl;
    Ok(Some(Arc::new(CachedAuthenticator::new(Arc::new(webhook), ttl, ttl))))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    /// As upstream's `BuiltInAuthenticationOptions.ApplyAuthorization`.
    #[test]
    fn always_allow_disables_anonymous_access() {
        let anonymous_for = |flags: &[&str]| {
            let config = Config::try_parse_from([&["trireme-apiserver"][..], flags].concat()).unwrap();
            anonymous(&config, &Settings::default()).unwrap()
        };
        assert_eq!(anonymous_for(&["--authorization-mode=RBAC"]), Anonymous::AllPaths);
        assert_eq!(
            anonymous_for(&["--authorization-mode=RBAC,AlwaysAllow", "--anonymous-auth=true"]),
            Anonymous::Disabled
        );
    }
}
