//! The credentials with which a Pod's containers authenticate.

use super::certificates::Certificates;
use super::token::Tokens;
use crate::api::Objects;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;

/// The tokens and certificates of one volume, cached between refreshes.
#[derive(Debug, Default)]
pub struct Credentials {
    pub(super) tokens: Tokens,
    pub(super) certificates: Certificates,
}

impl Credentials {
    /// Prefetches the tokens for a Pod's volumes concurrently. Errors are reported later, when a volume needs the
    /// token.
    pub async fn fetch(&mut self, pod: &Pod, objects: &dyn Objects) {
        self.tokens.prefetch(pod, objects).await;
    }

    /// When the next token or certificate is due for renewal.
    pub fn next_renewal(&self) -> Option<Timestamp> {
        self.tokens.next_renewal().into_iter().chain(self.certificates.next_renewal()).min()
    }
}
