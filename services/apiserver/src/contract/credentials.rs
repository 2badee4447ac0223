//! A request's credentials, and the result of authenticating them.

use std::fmt;

use rustls_pki_types::CertificateDer;

use super::UserInfo;

/// A token that nobody knows, or that is not for who asks.
pub(crate) const INVALID: &str = "invalid bearer token";

/// What a request shows of itself, whichever door it came through.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The peer's certificate chain, leaf first; the TLS layer has checked that it holds the leaf's key.
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// The `Authorization` header.
    pub(crate) authorization: Option<String>,
    /// What a request for a WebSocket offers to speak: the values of `Sec-WebSocket-Protocol`.
    pub(crate) protocols: Vec<String>,
    /// Names and values of the headers a front proxy may have set; may be all headers.
    pub(crate) headers: Vec<(String, String)>,
}

// === impl Credentials ===

impl fmt::Debug for Credentials {
    /// What there is, without what is secret in it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.headers.iter().map(|(name, _)| name.as_str()).collect();
        f.debug_struct("Credentials")
            .field("certificates", &self.certificates.len())
            .field("authorization", &self.authorization.is_some())
            .field("protocols", &self.protocols.len())
            .field("headers", &names)
            .finish()
    }
}

impl Credentials {
    /// The token of the `Authorization` header.
    pub(crate) fn bearer(&self) -> Option<&str> {
        trireme_service::access::bearer(self.authorization.as_deref()?)
    }
}

/// A proven identity.
#[derive(Debug, Clone)]
pub(crate) struct Authenticated {
    /// Who it is.
    pub(crate) user: UserInfo,
    /// The audiences of the token that agree with ours; empty without a token.
    pub(crate) audiences: Vec<String>,
}
