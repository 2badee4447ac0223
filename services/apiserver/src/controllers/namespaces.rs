//! Creates the system namespaces.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::json;
use trireme_kinds::Kind;
use trireme_machinery::status::Status;

use super::ensure::ensure_all;
use super::{BootstrapController, ControllerContext};
use crate::error::Error;
use crate::types::Objects;

const NAMESPACES: [&str; 4] = ["kube-system", "kube-public", "kube-node-lease", "default"];

/// The controller that maintains the system namespaces.
pub(crate) struct Namespaces {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
}

impl Namespaces {
    /// Creates the controller.
    pub(crate) fn new(deps: &ControllerContext) -> Result<Self, Error> {
        Ok(Self { objects: deps.objects.clone(), kind: deps.kind("", "namespaces")? })
    }
}

#[async_trait]
impl BootstrapController for Namespaces {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/start-system-namespaces-controller"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(60)
    }

    async fn run(&self) -> Result<(), Status> {
        let desired = NAMESPACES.iter().map(|name| {
            let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
            (self.kind.clone(), object)
        });
        ensure_all(&self.objects, self.health_check_name(), desired.collect(), |_, _| {}).await
    }
}
