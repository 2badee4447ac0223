//! The create verb.

use std::sync::Arc;

use serde_json::Value;
use trireme_machinery::status::{Reason, Status};
use trireme_machinery::{meta, names};

use super::engine::{Engine, Target};
use super::fast_path_check::Comparison;
use super::mutation::{self, RunAdmission};
use super::persist::{CommitOutcome, fill_system_fields};
use super::rendered::{Parts, Rendered};
use super::templates::Template;
use super::update::Decode;
use super::versions::dry_run_result;
use super::write_op::{Validated, WriteOp};
use super::{ObjectBody, definition_guard};
use crate::admission::{self, Operation};
use crate::auth::Attributes;
use crate::input::options::WriteOptions;
use crate::storage::RawParts;
use crate::types::{Context, LinkedWrites};

/// The maximum number of attempts when a generated name or a linked write's allocation conflicts.
const MAX_ATTEMPTS: usize = 8;

/// A decoded and defaulted object to create.
pub(super) struct NewObject<'a> {
    pub(super) object: Value,
    /// Returns the object again for a retry.
    pub(super) decode: Decode<'a>,
    pub(super) template: Option<&'a Template>,
}

/// The results of validating and normalizing a new object.
pub(super) struct Completed {
    pub(super) validated: Validated,
    /// The text that the object takes from its template.
    parts: Option<Parts>,
}

impl Completed {
    /// The parts of the object that are serialized already.
    pub(super) fn raw_parts(&self) -> RawParts<'_> {
        self.parts.as_ref().map(Parts::as_raw).unwrap_or_default()
    }
}

impl Engine {
    /// Creates a decoded and defaulted object.
    pub(crate) async fn create_object(
        &self,
        context: &Context,
        target: &Target,
        object: Value,
        options: &WriteOptions,
        admit: RunAdmission,
    ) -> Result<ObjectBody, Status> {
        let copy = self.is_retryable(target, &object)?.then(|| object.clone());
        let decode = || copy.clone().ok_or_else(|| Status::internal("the create cannot be retried"));
        self.create_new(context, target, NewObject { object, decode: &decode, template: None }, options, admit).await
    }

    /// Like [`Self::create_object`], for an object that need not be copied.
    pub(super) async fn create_new(
        &self,
        context: &Context,
        target: &Target,
        NewObject { object, decode, template }: NewObject<'_>,
        options: &WriteOptions,
        admit: RunAdmission,
    ) -> Result<ObjectBody, Status> {
        self.check_crd_active(target, meta::name(&object))?;

        // A dry run returns the parsed object, and webhooks and policies may read or change any part of it.
        let withholds_object =
            template.is_some() && !options.dry_run && !self.components()?.admission.may_expose(&target.kind.plural);
        let mut write = WriteOp {
            engine: self,
            context,
            target,
            operation: Operation::Create,
            subresource: "",
            options: options.to_object("CreateOptions"),
            dry_run: options.dry_run,
            admit,
            may_drop_managed_fields: !options.is_apply,
            withholds_object,
            reached_store: Default::default(),
        };

        let mut retries = if self.is_retryable(target, &object)? { MAX_ATTEMPTS - 1 } else { 0 };
        let mut object = object;
        loop {
            let attempt = self.try_create(&write, NewObject { object, decode, template }, options).await;
            match attempt {
                // A webhook or a policy was configured during this request, and needs the whole object.
                Err(status) if write.withholds_object && status == admission::object_withheld() => {
                    write.withholds_object = false;
                }
                Ok(Err(_)) if retries > 0 => retries -= 1,
                outcome => return outcome?,
            }
            object = decode()?;
        }
    }

    fn is_retryable(&self, target: &Target, object: &Value) -> Result<bool, Status> {
        Ok(meta::name(object).is_empty() || self.linked_writes_for(&target.kind)?.is_some())
    }

    /// Makes one attempt. The inner error is retryable.
    async fn try_create(
        &self,
        write: &WriteOp<'_>,
        NewObject { mut object, decode, template }: NewObject<'_>,
        options: &WriteOptions,
    ) -> Result<Result<ObjectBody, Status>, Status> {
        let (context, target) = (write.context, write.target);
        let rendered = template.filter(|_| write.withholds_object).and_then(|template| template.rendered.get());
        prepare(write, &mut object, template, rendered, options).await?;
        let comparison = template.and_then(|_| Comparison::start(write, &object, decode, options));

        write.mutate(&mut object, None).await?;
        mutation::ensure_namespace_matches(&mut object, &target.namespace)?;
        let generated = generate_name(&mut object);
        wipe_system_fields(&mut object);
        fill_system_fields(&mut object, context);

        let mut completed = match comparison {
            None => complete(write, &mut object, template, rendered).await?,
            // Boxed, so that the future of every other create is no larger.
            Some(comparison) => Box::pin(comparison.complete_both(&mut object, template, rendered)).await?,
        };

        let name = meta::name(&object).to_owned();
        let key = self.key(&target.kind, &target.namespace, &name);
        if options.dry_run {
            let name_in_use = write.read_latest(&key).await?.stored.is_some();
            if name_in_use {
                return Err(already_exists(target, &name, generated));
            }
            return Ok(Ok(dry_run_result(&target.kind, object)));
        }
        // A resourceVersion is rejected only on a real write, not in a dry run. A non-numeric one counts as unset.
        if meta::revision(&object) != 0 {
            let reason = "resourceVersion should not be set on objects to be created";
            return Err(Status::failure(500, Reason::Unknown, reason));
        }
        let linked_writes = std::mem::take(&mut completed.validated.linked_writes);
        match write.persist(&key, None, Some(object), linked_writes, completed.raw_parts()).await? {
            CommitOutcome::Done(stored) => Ok(Ok(self.response_object(&target.kind, stored).await?)),
            CommitOutcome::Conflict(_) if generated => Ok(Err(already_exists(target, &name, generated))),
            CommitOutcome::Conflict(_) => Err(already_exists(target, &name, generated)),
            CommitOutcome::LinkedKeyExists(key) => {
                let reason = format!("{key} was allocated concurrently; please try again");
                Ok(Err(Status::conflict(&target.resource(), &name, reason)))
            }
        }
    }

    /// Rejects a new object whose CRD is terminating or deleted. Its transaction checks that again.
    fn check_crd_active(&self, target: &Target, name: &str) -> Result<(), Status> {
        let kind = &target.kind;
        if kind.custom.is_none() {
            return Ok(());
        }
        let current = self.kinds().by_resource(&kind.group, &kind.version, &kind.plural);
        if current.ok_or_else(Status::unknown_resource)?.is_terminating() {
            return Err(definition_guard::terminating(kind, name));
        }
        Ok(())
    }

    /// Authorizes the `create` verb for an update or patch that creates its object. A create request is already
    /// authorized.
    pub(super) async fn authorize_create(&self, context: &Context) -> Result<(), Status> {
        if context.internal || !matches!(context.info.verb.as_str(), "update" | "patch") {
            return Ok(());
        }
        let attributes = Attributes { verb: "create", ..Attributes::from_request(&context.info) };
        self.components()?.authorizer.require(context, &attributes).await
    }

    /// The provider of a kind's linked writes, if it has one.
    pub(crate) fn linked_writes_for(
        &self,
        kind: &trireme_kinds::Kind,
    ) -> Result<Option<Arc<dyn LinkedWrites>>, Status> {
        let key = (kind.group.clone(), kind.plural.clone());
        Ok(self.components()?.linked_writes.get(&key).cloned())
    }
}

/// Prepares a decoded object for admission. If its text is `rendered`, its managed fields are added only as text.
pub(super) async fn prepare(
    write: &WriteOp<'_>,
    object: &mut Value,
    template: Option<&Template>,
    rendered: Option<&Rendered>,
    options: &WriteOptions,
) -> Result<(), Status> {
    mutation::ensure_namespace_matches(object, &write.target.namespace)?;
    wipe_system_fields(object);

    if rendered.is_none() {
        record_ownership(write, object, template, options).await;
    }
    Ok(())
}

/// Validates a mutated object, and normalizes it for storage.
pub(super) async fn complete(
    write: &WriteOp<'_>,
    object: &mut Value,
    template: Option<&Template>,
    rendered: Option<&Rendered>,
) -> Result<Completed, Status> {
    let kind = &write.target.kind;
    let validated = write.validate(object, None, template).await?;

    if let Some(rendered) = rendered {
        let parts = rendered.complete(kind, object, validated.matches_template);
        return Ok(Completed { validated, parts: Some(parts) });
    }

    kind.normalize_for_storage(object);
    if let Some(template) = template
        && write.withholds_object
        && validated.matches_template
    {
        template.rendered.get_or_init(|| Rendered::new(object));
    }
    Ok(Completed { validated, parts: None })
}

/// Sets the managed fields of a new object.
async fn record_ownership(
    write: &WriteOp<'_>,
    object: &mut Value,
    template: Option<&Template>,
    options: &WriteOptions,
) {
    if let Some(managed_fields) = template.and_then(|template| template.managed_fields(write.context)) {
        meta::set_managed_fields(object, managed_fields);
    } else if write.admit == RunAdmission::Yes || write.context.internal {
        write.field_manager(options).track(None, object).await;
        if let Some(template) = template {
            template.keep_managed_fields(object);
        }
    }
}

/// Generates a name for an object that has only a `generateName`. Returns whether it did.
fn generate_name(object: &mut Value) -> bool {
    let generated = meta::name(object).is_empty() && !meta::generate_name(object).is_empty();
    if generated {
        let name = names::generate(meta::generate_name(object));
        meta::set_name(object, &name);
    }
    generated
}

/// The error for a name that already exists.
fn already_exists(target: &Target, name: &str, generated: bool) -> Status {
    if generated {
        Status::generate_name_conflict(&target.resource(), name, 1)
    } else {
        Status::already_exists(&target.resource(), name)
    }
}

/// Removes the fields that only the API server may set.
fn wipe_system_fields(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        for key in ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
            metadata.remove(key);
        }
    }
}
