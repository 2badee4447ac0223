//! A request's credentials, and the result of authenticating them.

use std::fmt;

use trireme_service::cache::Digest;

use super::{ClientChain, UserInfo};

/// The error for a token that is unknown or has the wrong audience.
pub(crate) const INVALID_TOKEN: &str = "invalid bearer token";

/// The credentials of a REST or gRPC request.
#[derive(Clone, Default)]
pub(crate) struct Credentials {
    /// The peer's certificate chain. The TLS layer has checked that the peer holds the leaf's key.
    pub(crate) chain: ClientChain,
    /// The `Authorization` header.
    pub(crate) authorization: Option<String>,
    /// The digest of the bearer token, if it was computed once for all requests of a stream.
    pub(crate) bearer_digest: Option<Digest>,
    /// The subprotocols that a WebSocket request offers: the values of `Sec-WebSocket-Protocol`.
    pub(crate) protocols: Vec<String>,
    /// Names and values of the headers a front proxy may have set; may be all headers.
    pub(crate) headers: Vec<(String, String)>,
    /// The command that claims to have sent the request. It grants nothing.
    pub(crate) command: Option<super::trace::Command>,
}

// === impl Credentials ===

impl fmt::Debug for Credentials {
    /// Shows which credentials are present, without their secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.headers.iter().map(|(name, _)| name.as_str()).collect();
        f.debug_struct("Credentials")
            .field("certificates", &self.chain.certificates().len())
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

/// An authenticated identity.
#[derive(Debug, Clone)]
pub(crate) struct Authenticated {
    /// The user.
    pub(crate) user: UserInfo,
    /// The token's audiences that match the accepted ones; empty without a token.
    pub(crate) audiences: Vec<String>,
}
