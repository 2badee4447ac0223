//! `matchConditions` of webhooks.

use std::sync::Arc;

use trireme_machinery::status::Status;

use super::super::Attributes;
use super::super::expressions::Given;
use super::super::matching::Matched;
use super::super::versioned::Seen;
use super::configured::Webhook;
use crate::auth::Authorizer;

/// Whether all of a webhook's `matchConditions` are true; otherwise it is skipped. An evaluation error rejects the
/// write unless the webhook fails open.
pub(super) async fn hold(
    webhook: &Webhook,
    attributes: &Attributes<'_>,
    matched: &Matched,
    seen: &Seen<'_>,
    authorizer: &Authorizer,
) -> Result<bool, Status> {
    if webhook.conditions.is_empty() {
        return Ok(true);
    }
    let given = Given::new(attributes, &matched.gvk, seen, authorizer);
    let held = given.settle(|| webhook.conditions.hold(&given, &Arc::default())).await;
    held.map_err(|why| Status::forbidden(&attributes.kind.group_resource(), attributes.object_name(), why))
}
