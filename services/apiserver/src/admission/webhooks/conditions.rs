//! `matchConditions` of webhooks.

use std::sync::Arc;

use trireme_machinery::status::Status;

use super::super::Attributes;
use super::super::expressions::Activation;
use super::super::matching::Matched;
use super::super::versioned::VersionedObjects;
use super::source::Webhook;
use crate::auth::Authorizer;

/// Whether all of a webhook's `matchConditions` are true; otherwise it is skipped. An evaluation error rejects the
/// write unless the webhook fails open.
pub(super) async fn evaluate(
    webhook: &Webhook,
    attributes: &Attributes<'_>,
    matched: &Matched,
    objects: &VersionedObjects<'_>,
    authorizer: &Authorizer,
) -> Result<bool, Status> {
    if webhook.conditions.is_empty() {
        return Ok(true);
    }
    let activation = Activation::new(attributes, &matched.gvk, objects, authorizer);
    let result = activation.run_with_authz_webhooks(|| webhook.conditions.matches(&activation, &Arc::default())).await;
    result.map_err(|reason| Status::forbidden(&attributes.kind.group_resource(), attributes.object_name(), reason))
}
