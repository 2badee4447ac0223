//! Outbound requests: Service resolution, trust roots and connections. Webhooks use pooled connections instead of
//! [`dial`].

pub(crate) mod dial;
pub(crate) mod service;
pub(crate) mod trust;
