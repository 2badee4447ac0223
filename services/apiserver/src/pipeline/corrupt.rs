//! Deletes an object that can no longer be decoded, for example after its encryption key was lost
//! ([KEP-3926](https://kep.k8s.io/3926)). Until then, lists that include it fail.
//!
//! Finalizers and admission are bypassed, so this requires a separate permission.

use trireme_machinery::status::{Details, Status};

use super::ApiResponse;
use super::engine::{Engine, Target};
use super::update::invalid_object_message;
use crate::auth::Attributes;
use crate::storage::txn::Change;
use crate::storage::{Outcome, Transaction};
use crate::types::Context;

/// The verb that the caller needs in addition to `delete`.
const UNSAFE_DELETE_VERB: &str = "unsafe-delete-ignore-read-errors";
/// Marks the audit record of such a request.
const AUDIT_ANNOTATION: &str = "apiserver.k8s.io/unsafe-delete-ignore-read-error";

impl Engine {
    /// Removes the object's key from the store. Returns a conflict if its value is readable.
    pub(super) async fn delete_corrupt(
        &self,
        context: &Context,
        target: &Target,
        dry_run: bool,
    ) -> Result<ApiResponse, Status> {
        context.add_audit_annotation(AUDIT_ANNOTATION, "");
        self.authorize_unsafe_delete(context, target).await?;
        let key = self.key(&target.kind, &target.namespace, &target.name);
        let conflict =
            |reason: &str| Status::conflict(&target.resource(), &target.name, invalid_object_message(&key, reason));
        let codec = self.codec(&target.kind)?;
        let (found, _) = self.client.get(&key, context.deadline).await?;
        let found = found.ok_or_else(|| target.not_found())?;
        if self.decode_with(&codec, &found).await.is_ok() {
            return Err(conflict("unsafe deletion is not allowed because the object is decodable from storage"));
        }
        if !dry_run {
            let cause = self.cause(context, None, None);
            let change =
                Change { key: key.clone(), expected_revision: Some(found.mod_revision), value: None, lease: 0, cause };
            let mut transaction = Transaction::new(change);
            self.record_user_for_change_feed(&mut transaction, context, cause);
            let Outcome::Written(revision) = self.transact(context, &transaction).await? else {
                return Err(conflict("the object has been modified"));
            };
            context.record_write(revision);
            self.wait_for_cache(revision, context).await;
        }
        let details = Details { name: target.name.clone(), kind: target.kind.kind.clone(), ..Details::default() };
        let mut status = Status::success(Some(details));
        status.code = 200;
        Ok(ApiResponse::Status(Box::new(status)))
    }

    async fn authorize_unsafe_delete(&self, context: &Context, target: &Target) -> Result<(), Status> {
        if context.fence.is_some() {
            return Err(Status::bad_request("an unsafe deletion cannot be fenced"));
        }
        let attributes = Attributes { verb: UNSAFE_DELETE_VERB, ..Attributes::from_request(&context.info) };
        let decision = self.components()?.authorizer.authorize(context, &attributes).await;
        if decision.allowed() {
            return Ok(());
        }
        let reason = match decision.error {
            Some(error) => format!("error while checking permission for \"{UNSAFE_DELETE_VERB}\", {error}"),
            None => format!("not permitted to do \"{UNSAFE_DELETE_VERB}\", reason: {}", decision.reason),
        };
        Err(Status::forbidden(&target.resource(), &target.name, reason))
    }
}
