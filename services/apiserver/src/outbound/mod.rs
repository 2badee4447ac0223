//! Outbound requests: Service resolution, trust roots and connections. Webhooks use pooled connections instead of
//! [`dial`].

pub(crate) mod dial;
pub(crate) mod service;
pub(crate) mod trust;

use std::sync::atomic::{AtomicBool, Ordering};

/// The error of a request that a fork would have to send.
pub(crate) const ISOLATED: &str = "a fork calls no webhook, aggregated API, kubelet or Pod";

/// It belongs to the process, so that no code that opens a connection can lack it.
static IS_ISOLATED: AtomicBool = AtomicBool::new(false);

/// Blocks all outbound requests from now on. A fork's objects have the addresses of its source.
pub(crate) fn isolate() {
    IS_ISOLATED.store(true, Ordering::SeqCst);
}

pub(crate) fn is_isolated() -> bool {
    IS_ISOLATED.load(Ordering::Relaxed)
}
