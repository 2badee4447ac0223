//! AlwaysAdmit and AlwaysDeny, which are useful only for testing.

use async_trait::async_trait;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin};

/// Admits every request.
pub(crate) struct AlwaysAdmit;

#[async_trait]
impl Plugin for AlwaysAdmit {
    fn name(&self) -> &'static str {
        "AlwaysAdmit"
    }
}

/// Rejects every write and every connect request.
pub(crate) struct AlwaysDeny;

fn deny(attributes: &Attributes<'_>) -> Result<(), Status> {
    Err(attributes.forbidden("admission control is denying all modifications"))
}

#[async_trait]
impl Plugin for AlwaysDeny {
    fn name(&self) -> &'static str {
        "AlwaysDeny"
    }

    fn handles(&self, _: Operation) -> bool {
        true
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        deny(attributes)
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        deny(attributes)
    }
}
