//! What the containers of a Pod prove their identity with.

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
    /// Fetches the tokens that the volumes of a Pod need, side by side. What can't be had is told when a volume needs it.
    pub async fn fetch(&mut self, pod: &Pod, objects: &dyn Objects) {
        self.tokens.fetch(pod, objects).await;
    }

    /// When the next of them is due.
    pub fn next_renewal(&self) -> Option<Timestamp> {
        self.tokens.next_renewal().into_iter().chain(self.certificates.next_renewal()).min()
    }
}
