//! The credentials with which a Pod's containers authenticate.

use super::certificates::Certificates;
use super::token::Tokens;
use k8s_openapi::jiff::Timestamp;

/// The tokens and certificates of one volume, cached between refreshes.
#[derive(Debug, Default)]
pub(crate) struct Credentials {
    pub(super) tokens: Tokens,
    pub(super) certificates: Certificates,
}

impl Credentials {
    /// When the next token or certificate is due for renewal.
    pub(crate) fn next_renewal(&self) -> Option<Timestamp> {
        self.tokens.next_renewal().into_iter().chain(self.certificates.next_renewal()).min()
    }
}
