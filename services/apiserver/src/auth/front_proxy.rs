//! Request header authentication: a front proxy with a trusted client certificate passes the user in headers.

use rustls_pki_types::CertificateDer;
use trireme_service::access::{Caller, IdentityHeaders};

use super::certificate::CertificateAuthority;
use crate::contract::UserInfo;

/// What `--requestheader-*` says.
#[derive(Clone)]
pub(crate) struct FrontProxy {
    /// The CA of front proxies; never the one of clients.
    pub(crate) authority: CertificateAuthority,
    /// The common names that may vouch; empty admits all.
    pub(crate) allowed_names: Vec<String>,
    /// Where they say who asks.
    pub(crate) headers: IdentityHeaders,
}

impl FrontProxy {
    /// The vouched-for user; `None` if this is not a front proxy's request.
    #[must_use]
    pub(crate) fn authenticate(&self, chain: &[CertificateDer<'_>], headers: &[(String, String)]) -> Option<UserInfo> {
        // Looked at first: most who show a certificate are no proxies.
        let Caller { name, uid, groups, extra } = self.headers.caller(headers)?;
        let proxy = self.authority.authenticate(chain).ok()?;
        let may_vouch = self.allowed_names.is_empty() || self.allowed_names.contains(&proxy.name);
        may_vouch.then_some(UserInfo { name, uid, groups, extra })
    }
}
