//! Tries a request's credentials in order.

use std::sync::{Arc, LazyLock};

use trireme_machinery::field;
use trireme_machinery::status::Status;
use trireme_service::cache::{Digest, digest};
use trireme_service::rate_limit::TokenBucket;

use super::anonymous::Anonymous;
use super::bootstrap::BootstrapTokens;
use super::certificate::CertificateAuthority;
use super::front_proxy::FrontProxy;
use super::remote::CachedAuthenticator;
use super::removed_nodes::RemovedNodes;
use super::token_file::TokenFile;
use super::websocket;
use crate::tokens::ServiceAccountTokens;
use crate::types::credentials::INVALID_TOKEN;
use crate::types::user::{ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED};
use crate::types::{Authenticated, Credentials, UserInfo};

/// Limits the warnings about rejected credentials, since anyone can cause one.
static REJECTION_WARNINGS: LazyLock<TokenBucket> = LazyLock::new(|| TokenBucket::new(0.1, 10));

/// Authenticates credentials in upstream's order: front proxy, certificate, token, anonymous.
#[derive(Clone, Default)]
pub(crate) struct Authenticator {
    /// Front proxies, if configured.
    pub(crate) front_proxy: Option<Arc<FrontProxy>>,
    /// The CA of client certificates, if configured.
    pub(crate) certificates: Option<CertificateAuthority>,
    /// The nodes whose certificates are revoked.
    pub(crate) removed_nodes: Option<Arc<RemovedNodes>>,
    /// Static tokens.
    pub(crate) tokens: Arc<TokenFile>,
    /// The API server's own audiences, which are assumed for a token that names none.
    pub(crate) audiences: Vec<String>,
    /// Service account tokens, if keys are configured.
    pub(crate) service_accounts: Option<Arc<ServiceAccountTokens>>,
    /// Bootstrap tokens, if enabled.
    pub(crate) bootstrap: Option<Arc<BootstrapTokens>>,
    /// Further token authenticators, in the order in which they are tried.
    pub(crate) external: Vec<Arc<CachedAuthenticator>>,
    /// Which callers without credentials are `system:anonymous`.
    pub(crate) anonymous: Anonymous,
}

impl Authenticator {
    /// Whether the header with this lower-case name must be included in a request's [`Credentials`].
    #[must_use]
    pub(crate) fn uses_header(&self, header: &str) -> bool {
        header.starts_with("impersonate-")
            || self.front_proxy.as_ref().is_some_and(|proxy| proxy.headers.is_identity_header(header))
    }

    /// Authenticates a request for this path. Invalid credentials get a 401 without details; the details are logged.
    pub(crate) async fn authenticate(&self, credentials: &Credentials, path: &str) -> Result<UserInfo, Status> {
        if let Some(proxy) = &self.front_proxy
            && let Some(user) = proxy.authenticate(&credentials.chain, &credentials.headers)
        {
            return Ok(add_authenticated_group(user));
        }
        let mut failure = None;
        if let Some(ca) = &self.certificates
            && let Some(leaf) = credentials.chain.certificates().first()
        {
            let check_removal = |user| match &self.removed_nodes {
                Some(nodes) => nodes.check(user, leaf),
                None => Ok(user),
            };
            match ca.authenticate(&credentials.chain).and_then(check_removal) {
                // A user with an empty name is treated as no credential.
                Ok(user) if user.name.is_empty() => {}
                Ok(user) => return Ok(add_authenticated_group(user)),
                Err(reason) => failure = Some(reason),
            }
        }
        if let Some(token) = credentials.bearer() {
            match self.hashed_token(token, credentials.bearer_digest.unwrap_or_else(|| digest(token)), &[]).await {
                Ok(authn) => return Ok(add_authenticated_group(authn.user)),
                Err(reason) => failure = Some(reason),
            }
        }
        match websocket::token(&credentials.protocols) {
            Ok(None) => {}
            Ok(Some(token)) => match self.token(&token, &[]).await {
                Ok(authn) => return Ok(add_authenticated_group(authn.user)),
                Err(reason) => failure = Some(reason),
            },
            Err(reason) => failure = Some(reason.to_owned()),
        }
        match failure {
            None if self.anonymous.allows(path) => Ok(UserInfo::anonymous()),
            None => Err(Status::unauthorized("Unauthorized")),
            Some(reason) => {
                // The response does not say why, so the log is where an administrator looks. The text is upstream's.
                if REJECTION_WARNINGS.try_take() {
                    tracing::warn!(?reason, "Unable to authenticate the request");
                } else {
                    tracing::debug!(?reason, "Unable to authenticate the request");
                }
                Err(Status::unauthorized("Unauthorized"))
            }
        }
    }

    /// The user of a bearer token for these audiences (none means the API server's own).
    pub(crate) async fn token(&self, token: &str, audiences: &[String]) -> Result<Authenticated, String> {
        self.hashed_token(token, digest(token), audiences).await
    }

    async fn hashed_token(&self, token: &str, digest: Digest, audiences: &[String]) -> Result<Authenticated, String> {
        let bootstrap_user = || self.bootstrap.as_ref()?.user(token);
        if let Some(user) = self.tokens.user(token).or_else(bootstrap_user) {
            return audience_agnostic(user, audiences, &self.audiences);
        }
        let mut errors = Vec::new();
        if let Some(tokens) = &self.service_accounts {
            match tokens.authenticate(token, digest, audiences) {
                Ok(authn) => return Ok(authn),
                // Not a service account token, but an external authenticator may accept it.
                Err(reason) if reason == INVALID_TOKEN => {}
                Err(reason) => errors.push(reason),
            }
        }
        let requested = if audiences.is_empty() { &self.audiences } else { audiences };
        for authenticator in &self.external {
            match authenticator.authenticate(token, requested).await {
                Ok(Some(authn)) => return Ok(authn),
                Ok(None) => {}
                Err(reason) => errors.push(reason),
            }
        }
        Err(if errors.is_empty() { INVALID_TOKEN.to_owned() } else { field::aggregate(&errors) })
    }
}

/// Handles an audience-agnostic credential, which is valid only for the API server's own audiences.
fn audience_agnostic(user: UserInfo, requested: &[String], api_audiences: &[String]) -> Result<Authenticated, String> {
    if requested.is_empty() {
        return Ok(Authenticated { user, audiences: api_audiences.to_vec() });
    }
    let audiences: Vec<String> =
        requested.iter().filter(|audience| api_audiences.contains(audience)).cloned().collect();
    if audiences.is_empty() { Err(INVALID_TOKEN.into()) } else { Ok(Authenticated { user, audiences }) }
}

/// Adds the group of all authenticated users, unless another server marked the user as unauthenticated.
pub(super) fn add_authenticated_group(mut user: UserInfo) -> UserInfo {
    if user.name != ANONYMOUS && !user.in_group(UNAUTHENTICATED) {
        user.ensure_group(AUTHENTICATED);
    }
    user
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials_with(authorization: &str) -> Credentials {
        Credentials { authorization: Some(authorization.to_owned()), ..Credentials::default() }
    }

    #[tokio::test]
    async fn only_absent_credentials_are_anonymous() {
        let mut authenticator = Authenticator { anonymous: Anonymous::AllPaths, ..Authenticator::default() };
        assert_eq!(authenticator.authenticate(&Credentials::default(), "/").await.unwrap(), UserInfo::anonymous());
        assert_eq!(
            authenticator.authenticate(&credentials_with("Basic YTpi"), "/").await.unwrap(),
            UserInfo::anonymous()
        );
        assert_eq!(authenticator.authenticate(&credentials_with("Bearer nope"), "/").await.unwrap_err().code(), 401);
        authenticator.anonymous = Anonymous::Paths(vec!["/livez".to_owned()]);
        assert!(authenticator.authenticate(&Credentials::default(), "/livez").await.is_ok());
        assert_eq!(authenticator.authenticate(&Credentials::default(), "/api").await.unwrap_err().code(), 401);
    }

    #[tokio::test]
    async fn reads_token_from_websocket_protocols() {
        let tokens = Arc::new(TokenFile::parse("token,admin,1").unwrap());
        let authenticator = Authenticator { tokens, anonymous: Anonymous::AllPaths, ..Authenticator::default() };
        let with_protocol = |encoded: &str| {
            let protocols = vec![format!("v5.channel.k8s.io, base64url.bearer.authorization.k8s.io.{encoded}")];
            Credentials { protocols, ..Credentials::default() }
        };
        assert_eq!(authenticator.authenticate(&with_protocol("dG9rZW4"), "/").await.unwrap().name, "admin");
        assert_eq!(authenticator.authenticate(&with_protocol("bm9wZQ"), "/").await.unwrap_err().code(), 401);
    }

    /// As upstream's `AuthenticatedGroupAdder`.
    #[test]
    fn proxied_unauthenticated_user_stays_unauthenticated() {
        let groups = |groups: &[&str]| add_authenticated_group(UserInfo::new("a", groups)).groups;
        assert_eq!(groups(&["g"]), ["g", AUTHENTICATED]);
        assert_eq!(groups(&[UNAUTHENTICATED]), [UNAUTHENTICATED]);
    }

    #[tokio::test]
    async fn rejects_certificate_without_common_name() {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = rcgen::CertificateParams::new(["ops".to_owned()]).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::OrganizationName, "ops");
        let certificate = params.self_signed(&key).unwrap().der().clone();
        let ca = CertificateAuthority::new(std::slice::from_ref(&certificate)).unwrap();
        let authenticator =
            Authenticator { certificates: Some(ca), anonymous: Anonymous::AllPaths, ..Authenticator::default() };
        let with_certificate = |certificate| Credentials {
            chain: crate::types::ClientChain::new(&[certificate]),
            ..Credentials::default()
        };
        assert_eq!(
            authenticator.authenticate(&with_certificate(certificate), "/").await.unwrap(),
            UserInfo::anonymous()
        );
        let untrusted = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap().cert.der().clone();
        assert_eq!(authenticator.authenticate(&with_certificate(untrusted), "/").await.unwrap_err().code(), 401);
    }

    #[tokio::test]
    async fn token_without_audiences_is_valid_only_for_the_api_server() {
        let tokens = Arc::new(TokenFile::parse("t,admin,1").unwrap());
        let audiences = vec!["https://kubernetes.default.svc".to_owned(), "api".to_owned()];
        let authenticator = Authenticator { tokens, audiences: audiences.clone(), ..Authenticator::default() };
        let request = async |requested: &[&str]| {
            let requested: Vec<String> = requested.iter().map(|audience| (*audience).to_owned()).collect();
            authenticator.token("t", &requested).await.map(|authn| authn.audiences)
        };
        assert_eq!(request(&[]).await.unwrap(), audiences);
        assert_eq!(request(&["vault", "api"]).await.unwrap(), ["api"]);
        assert_eq!(request(&["vault"]).await.unwrap_err(), "invalid bearer token");
        assert!(authenticator.authenticate(&credentials_with("Bearer t"), "/").await.is_ok());
    }

    #[test]
    fn debug_output_omits_secrets() {
        let headers = vec![("X-Remote-User".to_owned(), "hidden-too".to_owned())];
        let rendered = format!("{:?}", Credentials { headers, ..credentials_with("Bearer hidden") });
        assert!(!rendered.contains("hidden"), "{rendered}");
    }
}
