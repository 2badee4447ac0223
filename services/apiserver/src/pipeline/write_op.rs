//! The steps that create, update and delete share.
//!
//! A write is retried on conflict until its deadline. In each attempt:
//!
//! 1. mutating plugins run ([`WriteOp::mutate`]);
//! 2. the verb checks the namespace, name and version against the request;
//! 3. the kind prepares and validates the object, and validating plugins run ([`WriteOp::validate`]);
//! 4. the object is written in its storage version ([`WriteOp::persist`]);
//! 5. the verb builds the response.
//!
//! A delete has no new object, so plugins run once ([`WriteOp::admit_delete`]).

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use trireme_kinds::ValidPod;
use trireme_machinery::codec::deep;
use trireme_machinery::field::ErrorList;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};

use super::engine::{Engine, Target};
use super::mutation::{self, RunAdmission};
use super::ownership::FieldManager;
use super::persist::{CommitOutcome, Write};
use super::templates::Template;
use super::update;
use crate::admission::{Attributes, Operation, Reinvocation, Versions};
use crate::auth::{devices, escalation};
use crate::error::Error;
use crate::input::options::WriteOptions;
use crate::storage::RawParts;
use crate::types::{Context, LinkedWrite, Stored};

/// One write, and the state shared by its attempts.
pub(super) struct WriteOp<'a> {
    pub(super) engine: &'a Engine,
    pub(super) context: &'a Context,
    pub(super) target: &'a Target,
    pub(super) operation: Operation,
    pub(super) subresource: &'a str,
    /// The verb's options, as an object.
    pub(super) options: Value,
    pub(super) dry_run: bool,
    pub(super) admit: RunAdmission,
    /// Whether an object that is too large for the store is written without its `managedFields`, as upstream does for
    /// all but an apply and a delete.
    pub(super) may_drop_managed_fields: bool,
    /// Whether no webhook or policy may see the object, because its text is shared with a template's other Pods.
    pub(super) withholds_object: bool,
    /// Whether an attempt has reached the store. After that, a failed write may have committed and must not be
    /// repeated.
    pub(super) reached_store: AtomicBool,
}

/// An object as stored, and in the requested version.
pub(super) type OldObject<'a> = (&'a Stored, &'a Value);

/// An [`OldObject`] whose parsed form can be freed once the write is encoded.
pub(super) type ReplacedObject<'a> = (&'a Stored, Cow<'a, Value>);

/// The result of an attempt. The inner error is the conflicting version.
pub(super) type AttemptResult<T> = Result<Result<T, BaseVersion>, Status>;

/// The result of validation.
pub(super) struct Validated {
    pub(super) linked_writes: Vec<LinkedWrite>,
    /// Whether the object is a Pod with the spec that its template has recorded as valid.
    pub(super) matches_template: bool,
}

/// The version that an attempt starts from.
pub(super) struct BaseVersion {
    /// `None` if the object does not exist.
    pub(super) stored: Option<Arc<Stored>>,
    /// Whether it is known to be the newest.
    pub(super) is_latest: bool,
}

// === impl BaseVersion ===

impl BaseVersion {
    pub(super) fn revision(&self) -> Option<i64> {
        self.stored.as_ref().map(|stored| stored.revision)
    }
}

// === impl WriteOp ===

impl WriteOp<'_> {
    /// Returns the base of the first attempt, from the cache or else from the store.
    pub(super) async fn base_version(&self, key: &str) -> Result<BaseVersion, Status> {
        match self.engine.cache.get(&self.target.kind.storage, key) {
            Some(stored) => Ok(BaseVersion { stored: Some(stored), is_latest: false }),
            None => self.read_latest(key).await,
        }
    }

    /// Returns the current version.
    pub(super) async fn read_latest(&self, key: &str) -> Result<BaseVersion, Status> {
        let stored = self.engine.read_key(&self.target.kind, key, self.context.deadline).await?;
        Ok(BaseVersion { stored: stored.map(Arc::new), is_latest: true })
    }

    /// Returns a newer version to retry a rejected write with, since the cache may be stale. Returns `rejection` if
    /// there is none.
    pub(super) async fn newer_base_for_retry(
        &self,
        key: &str,
        base: &BaseVersion,
        rejection: Status,
    ) -> Result<BaseVersion, Status> {
        if base.is_latest || self.reached_store.load(Ordering::Relaxed) || rejection.is_timeout() {
            return Err(rejection);
        }
        let latest = self.read_latest(key).await?;
        if latest.revision() == base.revision() { Err(rejection) } else { Ok(latest) }
    }

    /// Returns the field manager that tracks this write.
    pub(super) fn field_manager<'b>(&'b self, options: &'b WriteOptions) -> FieldManager<'b> {
        let Self { engine, context, target, subresource, .. } = *self;
        FieldManager { engine, context, kind: &target.kind, subresource, options }
    }

    /// Runs mutating admission, which may change or reject the object.
    pub(super) async fn mutate(&self, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        if self.admit == RunAdmission::Yes {
            let _step = self.context.trace.step("admit.mutate");
            let mut attributes = self.attributes(Some(&mut *object), old);
            self.engine.components()?.admission.mutate(&mut attributes).await?;
        }
        mutation::dedup_owners(self.context, object, true);
        Ok(())
    }

    /// Prepares and validates the object. It must then be normalized for storage.
    pub(super) async fn validate(
        &self,
        object: &mut Value,
        old: Option<OldObject<'_>>,
        template: Option<&Template>,
    ) -> Result<Validated, Status> {
        let (context, kind) = (self.context, &self.target.kind);
        let old_value = old.map(|(_, old_value)| old_value);
        if let Some(error) = kind.custom.as_ref().and_then(|custom| custom.check_defaulted(object, old_value)) {
            return Err(kind.invalid(meta::name(object), vec![error]));
        }
        let linked_writes = self.linked_writes(object, old_value).await?;
        // The kind's rules drop a reference to another namespace, as they must without this gate.
        let keeps_source = self.engine.gates.cross_namespace_volume_data_source
            && kind.storage == "persistentvolumeclaims"
            && self.subresource.is_empty();
        let source = keeps_source.then(|| object["spec"]["dataSourceRef"].clone());
        match old_value {
            None => {
                kind.hooks.warnings_before_create(object).into_iter().for_each(|warning| context.warn(warning));
                mutation::with_kind_context(context, |hooks| kind.prepare_create(object, hooks));
            }
            Some(old_value) => update::prepare(context, kind, self.subresource, object, old_value),
        }
        if let Some(source) = source.filter(|source| source["namespace"].as_str().is_some_and(|it| !it.is_empty())) {
            object["spec"]["dataSourceRef"] = source;
        }
        self.forbid_escalation(object, old_value).await?;
        let guard = devices::ClaimAuthorizer {
            context,
            authorizer: &self.engine.components()?.authorizer,
            objects: self.engine,
        };
        let errors = guard.authorization_errors(kind, self.subresource, object, old_value).await;
        let matches_template = self.check_rules(object, old, template, errors)?;
        if old_value.is_none() && self.admit == RunAdmission::Yes {
            self.engine.authorize_create(context).await?;
        }
        self.admit_validating(object, old_value).await?;
        Ok(Validated { linked_writes, matches_template })
    }

    async fn linked_writes(&self, object: &mut Value, old: Option<&Value>) -> Result<Vec<LinkedWrite>, Status> {
        if !self.subresource.is_empty() {
            return Ok(Vec::new());
        }
        match (self.engine.linked_writes_for(&self.target.kind)?, old) {
            (None, _) => Ok(Vec::new()),
            (Some(linked_writes), None) => linked_writes.create(self.context, object, self.dry_run).await,
            (Some(linked_writes), Some(old)) => linked_writes.update(self.context, object, old, self.dry_run).await,
        }
    }

    /// Rejects the object with these errors and the kind's, or else reports the kind's warnings. Returns whether the
    /// template has made that unnecessary.
    fn check_rules(
        &self,
        object: &Value,
        old: Option<OldObject<'_>>,
        template: Option<&Template>,
        mut errors: ErrorList,
    ) -> Result<bool, Status> {
        let context = self.context;
        let kind = &self.target.kind;
        let _step = context.trace.step("validate");
        let validated = mutation::object_to_validate(context, self.subresource, self.admit, object);
        let template = template.filter(|_| errors.is_empty() && matches!(validated, Cow::Borrowed(_)));
        if template.and_then(|template| template.valid.get()?.as_ref()).is_some_and(|valid| valid.covers(kind, object))
        {
            return Ok(true);
        }
        errors.extend(match old {
            None => mutation::with_kind_context(context, |hooks| kind.validate_create(&validated, hooks)),
            Some(old) => update::validation_errors(context, kind, self.subresource, &validated, old),
        });
        if !errors.is_empty() {
            return Err(kind.invalid(meta::name(object), errors));
        }
        // A status update gets no warnings about the rest of the object.
        let warnings = match self.subresource {
            "" => mutation::with_kind_context(context, |hooks| kind.warnings(object, old.map(|(_, old)| old), hooks)),
            other => kind.strategies.get(other).map(|strategy| strategy.warnings(object)).unwrap_or_default(),
        };
        if let Some(template) = template.filter(|_| warnings.is_empty()) {
            template.valid.get_or_init(|| ValidPod::new(object));
        }
        warnings.into_iter().for_each(|warning| context.warn(warning));
        Ok(false)
    }

    /// Runs validating admission on the final object. Plugins can no longer change it.
    pub(super) async fn admit_validating(&self, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        if self.admit == RunAdmission::No {
            return Ok(());
        }
        let _step = self.context.trace.step("admit.validate");
        let attributes = self.attributes(Some(object), old);
        self.engine.components()?.admission.validate(&attributes).await
    }

    /// Rejects a role or binding that grants more than its writer holds.
    async fn forbid_escalation(&self, object: &Value, old: Option<&Value>) -> Result<(), Status> {
        let Target { kind, namespace, name } = self.target;
        if kind.group != "rbac.authorization.k8s.io" || self.admit == RunAdmission::No || self.context.internal {
            return Ok(());
        }
        let write =
            escalation::Write { user: &self.context.user, resource: &kind.plural, namespace, name, object, old };
        let decider = self.engine.components()?.authorizer.decider();
        decider.run_with_webhooks(self.context.deadline, || escalation::check(&decider, &write)).await
    }

    /// Runs admission for a delete with these options.
    pub(super) async fn admit_delete(&self, old: &Value, options: &Value) -> Result<(), Status> {
        if self.admit == RunAdmission::No {
            return Ok(());
        }
        let chain = &self.engine.components()?.admission;
        let mut attributes = Attributes { options, ..self.attributes(None, Some(old)) };
        chain.mutate(&mut attributes).await?;
        chain.validate(&attributes).await
    }

    /// Replaces the old object, which is absent for a create. A new object of `None` deletes it.
    pub(super) async fn persist(
        &self,
        key: &str,
        old: Option<ReplacedObject<'_>>,
        new: Option<Value>,
        linked_writes: Vec<LinkedWrite>,
        mut raw: RawParts<'_>,
    ) -> Result<CommitOutcome, Status> {
        let (engine, kind) = (self.engine, &self.target.kind);
        let stored_kind = engine.codec(kind)?.kind;
        let mut new = match new {
            Some(new) => Some(engine.to_storage_version(kind, &stored_kind, new).await?),
            None => None,
        };
        let (stored, old) = old.unzip();
        // Usually the storage version is the requested one, which is already parsed.
        let mut old = old.filter(|_| kind.api_version() == stored_kind.api_version());
        self.reached_store.store(true, Ordering::Relaxed);
        loop {
            // The parsed objects are freed before the store is called. The next request then reuses their memory while
            // it is in the CPU's caches.
            let mut encoded = {
                let (old, new) = (old.take().or_else(|| Some(Cow::Owned(stored?.value()))), new.take());
                let (old, new) = (stored.zip(old.as_deref()), new.as_ref());
                let write = Write { kind: &stored_kind, key, old, new, linked_writes: &linked_writes };
                engine.encode_write(self.context, (key, stored), &write, std::mem::take(&mut raw)).await?
            };
            match engine.commit(self.context, &mut encoded).await {
                Err(rejection) if self.may_drop_managed_fields && rejection == Error::TooLarge.status() => {
                    new = encoded.json.and_then(|json| deep::from_slice(&json).ok());
                    new.as_mut().and_then(|new| tree::remove(new, &["metadata", "managedFields"])).ok_or(rejection)?;
                }
                outcome => return outcome,
            }
        }
    }

    /// Writes over an existing object, which may have changed concurrently.
    pub(super) async fn replace(
        &self,
        key: &str,
        old: ReplacedObject<'_>,
        new: Option<Value>,
        linked_writes: Vec<LinkedWrite>,
    ) -> AttemptResult<Arc<Stored>> {
        Ok(match self.persist(key, Some(old), new, linked_writes, RawParts::default()).await? {
            CommitOutcome::Done(stored) => Ok(stored),
            CommitOutcome::Conflict(stored) => Err(BaseVersion { stored, is_latest: true }),
            CommitOutcome::LinkedKeyExists(_) => Err(self.read_latest(key).await?),
        })
    }

    fn attributes<'b>(&'b self, object: Option<&'b mut Value>, old: Option<&'b Value>) -> Attributes<'b> {
        Attributes {
            context: self.context,
            kind: &self.target.kind,
            operation: self.operation,
            subresource: self.subresource,
            namespace: &self.target.namespace,
            name: &self.target.name,
            object,
            old,
            options: &self.options,
            dry_run: self.dry_run,
            reinvocation: Reinvocation::default(),
            versions: Versions::new(self.withholds_object),
        }
    }
}
