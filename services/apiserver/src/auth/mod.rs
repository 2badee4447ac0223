//! Who asks, and whether they may.
//!
//! *Authentication* turns what a connection and its headers prove into a [`UserInfo`](crate::contract::UserInfo): a
//! front proxy's headers, a client certificate, a bearer token (static file, bootstrap token, service account, an
//! issuer of OpenID Connect, a webhook), else the anonymous user. Credentials that were presented and prove nothing are
//! refused with 401; only their absence makes a caller anonymous.
//!
//! *Authorization* asks, in order, the privileged group and those that the flags name: mostly the Node authorizer and RBAC. The first
//! that has an opinion decides. These two read the watch cache through immutable snapshots, so that a decision costs no I/O and no lock; a
//! webhook is waited for.
//!
//! | module | concern |
//! |---|---|
//! | [`authenticator`] | the order of credentials |
//! | [`certificate`], [`token_file`], [`bootstrap`], [`front_proxy`] | one credential each (service accounts live in [`crate::tokens`]) |
//! | [`websocket`] | tokens of browsers |
//! | [`remote`] | tokens that others know, and what was said of them |
//! | [`oidc`], [`token_webhook`] | those others |
//! | [`anonymous`] | who needs no credentials |
//! | [`impersonation`] | acting as someone else, in upstream's five modes |
//! | [`attributes`], [`authorizer`] | the question, the chain that answers it, and the 403 text |
//! | [`configuration`], [`chain`] | which authorizers the flags or a file name, and the chain of them |
//! | [`rbac`], [`node`], [`webhook`] | the authorizers that do more than say the same always |
//! | [`policy`] | the default roles and bindings |
//! | [`escalation`] | nobody grants what they do not hold |
//! | [`devices`] | who administers devices, allocates them, and speaks for their drivers |
//! | [`args`], [`build`] | all of it from the flags |
//! | [`reviews`] | the same questions as API objects |

use std::time::Duration;

pub(crate) mod anonymous;
pub(crate) mod args;
pub(crate) mod attributes;
pub(crate) mod authenticator;
pub(crate) mod authorizer;
pub(crate) mod bootstrap;
pub(crate) mod build;
pub(crate) mod certificate;
pub(crate) mod chain;
pub(crate) mod configuration;
pub(crate) mod devices;
pub(crate) mod escalation;
pub(crate) mod front_proxy;
pub(crate) mod impersonation;
pub(crate) mod node;
mod oidc;
pub(crate) mod policy;
pub(crate) mod rbac;
pub(crate) mod remote;
mod review_selectors;
pub(crate) mod reviews;
pub(crate) mod token_file;
pub(crate) mod token_webhook;
pub(crate) mod webhook;
pub(crate) mod websocket;

pub(crate) use attributes::{Attributes, Selectors};
pub(crate) use authenticator::Authenticator;
pub(crate) use authorizer::{Authorizer, Judge};
pub(crate) use build::{Parts, build};

/// How long an expression about who asks may take: it holds a thread.
const EVALUATION: Duration = Duration::from_secs(5);

#[cfg(test)]
pub(crate) mod site;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
