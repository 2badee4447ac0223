//! The tools that read. Each is the type of its arguments, whose doc comments are what the model sees.

mod events;
mod logs;
mod objects;
mod recorded;
mod why;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;

pub(super) use self::{
    events::Events,
    logs::Logs,
    objects::{Get, List},
    recorded::{History, Trace},
    why::Why,
};
use super::{answer::Answer, cluster::Cluster};

pub(super) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Its arguments are flat and never nullable, since some clients reject a schema with a union or a reference.
pub(super) trait Tool: DeserializeOwned + JsonSchema + 'static {
    const NAME: &str;
    const DESCRIPTION: &str;
    const MAX_BYTES: usize = 4000;

    /// The argument of that name.
    fn namespace(&self) -> &str;

    async fn call(&self, cluster: &mut Cluster) -> anyhow::Result<Answer>;
}
