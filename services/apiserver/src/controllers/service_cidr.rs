//! Maintains the ServiceCIDR `kubernetes`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::status::Status;
use trireme_machinery::{conditions, time};

use super::ensure::ensure;
use super::{BootstrapController, ControllerContext};
use crate::allocator::{Allocator, DEFAULT_SERVICE_CIDR as NAME};
use crate::error::Error;
use crate::types::{Context, Objects};

/// The controller that maintains the default ServiceCIDR.
pub(crate) struct ServiceCidr {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
    ranges: Vec<String>,
}

impl ServiceCidr {
    /// Creates the controller, which publishes the configured service IP ranges.
    pub(crate) fn new(deps: &ControllerContext, allocator: &Allocator) -> Result<Self, Error> {
        Ok(Self {
            objects: deps.objects.clone(),
            kind: deps.kind("networking.k8s.io", "servicecidrs")?,
            ranges: allocator.ranges().iter().map(ToString::to_string).collect(),
        })
    }
}

#[async_trait]
impl BootstrapController for ServiceCidr {
    fn health_check_name(&self) -> &'static str {
        "poststarthook/start-kubernetes-service-cidr-controller"
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(60)
    }

    async fn run(&self) -> Result<(), Status> {
        let object = json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "ServiceCIDR",
            "metadata": {"name": NAME},
            "spec": {"cidrs": self.ranges},
        });
        // The ranges are immutable, except that a cluster can gain a second family.
        let add_family = |value: &mut Value| {
            if value["spec"]["cidrs"] == json!(self.ranges.get(..1)) {
                value["spec"]["cidrs"] = json!(self.ranges);
            }
        };
        ensure(self.objects.as_ref(), self.health_check_name(), &self.kind, &object, add_family).await?;
        let context = Context::internal(self.health_check_name());
        let mut change = |value: &mut Value| {
            // From then on the controller manager maintains it.
            if conditions::find(value, "Ready").is_none() {
                let message = "Kubernetes default Service CIDR is ready";
                conditions::set(value, "Ready", true, "", message, &time::format(context.now));
            }
            Ok(())
        };
        self.objects.update(&context, &self.kind, "", NAME, "status", &mut change).await.map(|_| ())
    }
}
