//! Reads a cluster through its API, as the calling user, and changes no object.
//!
//! | module | concern |
//! |---|---|
//! | [`access`] | the kubeconfig, requests and discovery |
//! | [`actors`] | the statistics of the services' actors, and the one request that changes something: a crash |
//! | [`gather`] | the facts and evidence for `trireme-diagnosis` |
//! | [`history`] | the recorder's API |
//! | [`trace`] | finds, fetches and outlines an object's trace |
//! | [`manifests`] | reads files as kubectl does |

pub mod access;
pub mod actors;
pub mod gather;
pub mod history;
pub mod manifests;
pub mod notices;
pub mod text;
pub mod trace;
