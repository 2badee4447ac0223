//! Converts objects between the versions of their kind.
//!
//! Built-in kinds have conversion functions. A custom resource either only changes its `apiVersion`, or is converted by
//! its definition's webhook ([`review`]).

mod metadata;
mod review;

use serde_json::Value;
use tokio::time::Instant;
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::{Reason, Status};

use crate::webhooks::client::TIMEOUT;
use crate::webhooks::{Clients, Target};

/// Whether objects of a kind are converted by a webhook.
#[must_use]
pub(crate) fn uses_webhook(kind: &Kind) -> bool {
    kind.custom.as_ref().is_some_and(|custom| custom.conversion.is_some())
}

/// Converts an object from the storage version to the version of `to`, where that needs no webhook.
#[must_use]
pub(crate) fn from_storage_version(to: &Kind, object: Value) -> Value {
    let mut object = to.hooks.downgrade(object);
    meta::set_gvk(&mut object, &to.gvk());
    if to.custom.is_some() { prune(to, object) } else { object }
}

/// Drops the fields that the version does not have.
fn prune(kind: &Kind, object: Value) -> Value {
    match kind.decode(object.clone(), Strictness::Ignore) {
        Ok((object, _)) => object,
        // The object was written under another schema. Validation reports the problem.
        Err(_) => object,
    }
}

/// Converts objects. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Converter {
    clients: Clients,
}

// === impl Converter ===

impl Converter {
    /// Creates a converter that calls webhooks through these clients.
    #[must_use]
    pub(crate) fn new(clients: Clients) -> Self {
        Self { clients }
    }

    /// Converts an object from the version of `from` to that of `to`.
    pub(crate) async fn convert(&self, from: &Kind, to: &Kind, object: Value) -> Result<Value, Status> {
        if from.api_version() == to.api_version() {
            return Ok(object);
        }
        if !uses_webhook(to) {
            return Ok(from_storage_version(to, from.hooks.upgrade(object)));
        }
        let mut converted = self.convert_with_webhook(to, vec![object]).await?;
        converted.pop().ok_or_else(|| Status::internal("conversion returned no object"))
    }

    /// Converts custom resources from their declared versions to that of `to`, in one webhook request.
    pub(crate) async fn convert_with_webhook(&self, to: &Kind, mut objects: Vec<Value>) -> Result<Vec<Value>, Status> {
        let api_version = to.api_version();
        let to_convert: Vec<usize> =
            (0..objects.len()).filter(|at| meta::api_version(&objects[*at]) != api_version).collect();
        let conversion = to.custom.as_ref().and_then(|custom| custom.conversion.as_ref());
        let (Some(conversion), Some(first)) = (conversion, to_convert.first()) else { return Ok(objects) };
        let gvk = meta::gvk(&objects[*first]);
        let webhook_error =
            |reason: String| Status::failure(500, Reason::Unknown, format!("conversion webhook for {gvk} {reason}"));
        let target = Target::from_client_config(&conversion.client_config)
            .map_err(|reason| webhook_error(format!("failed: {reason}")))?;
        let pending: Vec<&Value> = to_convert.iter().map(|at| &objects[*at]).collect();
        let request = review::ConversionRequest::new(&conversion.review_versions, &api_version, &pending)
            .ok_or_else(|| Status::failure(500, Reason::Unknown, "no supported conversion review versions"))?;
        // A read outside any trace does not start one here.
        let span = match trireme_telemetry::current() {
            Some(_) => trireme_telemetry::span("conversion.webhook")
                .kind(trireme_telemetry::Kind::Client)
                .attribute("definition", conversion.definition.clone())
                .start(),
            None => tracing::Span::none(),
        };
        let response = self.clients.post(&target, &request.kind, request.body.clone(), Instant::now() + TIMEOUT);
        let response = tracing::Instrument::instrument(response, span)
            .await
            .map_err(|error| webhook_error(format!("failed: {}", error.reason)))?;
        let converted = request.verify(response).map_err(|reason| webhook_error(format!("failed: {reason}")))?;
        if converted.len() != to_convert.len() {
            return Err(webhook_error(format!("returned {} objects, expected {}", converted.len(), to_convert.len())));
        }
        for (at, converted) in to_convert.into_iter().zip(converted) {
            let identity_check = metadata::check_identity(&objects[at], &converted, &api_version);
            identity_check.map_err(|reason| webhook_error(format!("returned invalid {reason}")))?;
            let restored = metadata::restore(&objects[at], converted);
            let restored = restored.map_err(|reason| webhook_error(format!("returned invalid metadata: {reason}")))?;
            objects[at] = prune(to, restored);
        }
        Ok(objects)
    }
}
