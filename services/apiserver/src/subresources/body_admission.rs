//! Admission for objects that are never stored: reviews, and the bodies of subresources.
//!
//! As for other objects, mutating plugins run before validation and validating plugins after it.

use std::sync::Arc;

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::status::Status;

use super::{Subresources, is_dry_run};
use crate::admission::{Attributes, Chain, Operation, Reinvocation, Versions};
use crate::input::options::WriteOptions;
use crate::types::{Context, Request};

/// The admission of one request body.
pub(super) struct Admission<'a> {
    chain: &'a Chain,
    context: &'a Context,
    request: &'a Request,
    kind: &'a Arc<Kind>,
    /// CreateOptions, as an object.
    options: Value,
}

impl Subresources {
    /// Returns the admission for the object that the request creates. `kind` is that of its resource.
    pub(super) fn admission<'a>(
        &'a self,
        context: &'a Context,
        request: &'a Request,
        kind: &'a Arc<Kind>,
    ) -> Result<Admission<'a>, Status> {
        let options = WriteOptions::read(request, "CreateOptions")?.to_object("CreateOptions");
        Ok(Admission { chain: &self.inner.chain, context, request, kind, options })
    }
}

// === impl Admission ===

impl Admission<'_> {
    /// Runs mutating admission, which may change or reject the body.
    pub(super) async fn mutate(&self, body: &mut Value) -> Result<(), Status> {
        if self.context.internal {
            return Ok(());
        }
        self.chain.mutate(&mut self.attributes(body)).await
    }

    /// Runs validating admission on the final body. Plugins can no longer change it.
    pub(super) async fn validate(&self, body: &mut Value) -> Result<(), Status> {
        if self.context.internal {
            return Ok(());
        }
        self.chain.validate(&self.attributes(body)).await
    }

    fn attributes<'b>(&'b self, body: &'b mut Value) -> Attributes<'b> {
        let info = &self.request.info;
        Attributes {
            context: self.context,
            kind: self.kind,
            operation: Operation::Create,
            subresource: &info.subresource,
            namespace: &info.namespace,
            name: &info.name,
            object: Some(body),
            old: None,
            options: &self.options,
            dry_run: is_dry_run(self.request),
            reinvocation: Reinvocation::default(),
            versions: Versions::default(),
        }
    }
}
