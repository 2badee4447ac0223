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
use trireme_machinery::codec::deep;
use trireme_machinery::field::ErrorList;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};

use super::engine::{Engine, Target};
use super::mutation::{self, RunAdmission};
use super::ownership::FieldManager;
use super::persist::{CommitOutcome, Write};
use super::templates::Template;
use super::{notation, update};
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
    /// Whether no webhook or policy may see the object, because [parts of it are text](super::withholding).
    pub(super) withholds_object: bool,
    /// Whether an attempt has reached the store. After that, a failed write may have committed and must not be
    /// repeated.
    pub(super) reached_store: AtomicBool,
}

/// An object as stored, and in the requested version.
pub(super) type OldObject<'a> = (&'a Stored, &'a Value);

/// An [`OldObject`] whose parsed form can be freed once the write is encoded.
pub(super) type ReplacedObject<'a> = (&'a Stored, Cow<'a, Value>);

/// How an attempt to update or delete an object has ended, unless the request was rejected.
pub(super) enum Attempt<T> {
    Done(T),
    /// The attempt started from a version that is no longer current. The next one starts from this version.
    Outdated(BaseVersion),
}

/// Why an object counts as valid by the rules of its kind.
#[derive(PartialEq, Eq)]
enum Validity {
    /// The rules were run on it.
    Checked,
    /// It is a Pod that is equivalent to one that its template has recorded as valid.
    KnownFromTemplate,
}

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

    /// Decides whether a rejected write is tried again. The first attempt starts from the cache, so it may have been
    /// rejected only because the cache lags. Returns the store's newer version in that case, and otherwise `rejection`.
    pub(super) async fn newer_base_for_retry(
        &self,
        key: &str,
        base: &BaseVersion,
        rejection: Status,
    ) -> Result<BaseVersion, Status> {
        // A write that has reached the store may have committed despite the error, and must not be applied twice.
        let may_have_committed = self.reached_store.load(Ordering::Relaxed);
        if base.is_latest || may_have_committed || rejection.is_timeout() {
            return Err(rejection);
        }

        let latest = self.read_latest(key).await?;
        if latest.revision() == base.revision() {
            return Err(rejection); // The cache was current.
        }
        Ok(latest)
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

    /// Runs every step between mutating admission and storage: allocations, the kind's preparation and rules, further
    /// authorization, and validating admission. `old` is `None` for a create. The caller then normalizes the object.
    pub(super) async fn validate(
        &self,
        object: &mut Value,
        old: Option<OldObject<'_>>,
        template: Option<&Template>,
    ) -> Result<Validated, Status> {
        let context = self.context;
        let kind = &self.target.kind;
        let old_value = old.map(|(_, old_value)| old_value);

        // A custom resource was not defaulted if that would have added too much. This is checked first, because the
        // following steps may drop the part that was too large.
        if let Some(custom) = &kind.custom
            && let Some(error) = custom.check_defaulted(object, old_value)
        {
            return Err(kind.invalid(meta::name(object), vec![error]));
        }

        // Allocations, such as a Service's cluster IP, are written into the object, so they precede its validation.
        let linked_writes = self.linked_writes(object, old_value).await?;

        let aligned = old.map(|(stored, old)| (stored, notation::aligned(kind, self.subresource, old, object)));
        let old_for_rules = aligned.as_ref().map(|(stored, old)| (*stored, old.as_ref()));
        self.prepare_for_kind(object, old_for_rules.map(|(_, old)| old));

        // Some content needs permissions beyond the verb: the rules of a role, and parts of a ResourceClaim.
        self.forbid_escalation(object, old_value).await?;
        let claim_authorizer = devices::ClaimAuthorizer {
            context,
            authorizer: &self.engine.components()?.authorizer,
            objects: self.engine,
        };
        let claim_errors = claim_authorizer.authorization_errors(kind, self.subresource, object, old_value).await;

        let validity = self.check_rules(object, old_for_rules, template, claim_errors)?;

        // An update or a patch that creates its object has been authorized only for its own verb so far.
        if old_value.is_none() && self.admit == RunAdmission::Yes {
            self.engine.authorize_create(context).await?;
        }

        self.admit_validating(object, old_value).await?;
        Ok(Validated { linked_writes, matches_template: validity == Validity::KnownFromTemplate })
    }

    /// Lets the kind set or drop the fields that a client does not control, such as the status of a new object.
    fn prepare_for_kind(&self, object: &mut Value, old: Option<&Value>) {
        let context = self.context;
        let kind = &self.target.kind;

        if !self.engine.gates.cluster_trust_bundle_projection {
            super::gated_fields::drop_trust_bundle_projections(kind, object, old);
        }

        // The kind drops a claim's reference to another namespace, and does not know the feature gate that allows one.
        let allows_other_namespace = self.engine.gates.cross_namespace_volume_data_source
            && kind.storage == "persistentvolumeclaims"
            && self.subresource.is_empty();
        let data_source = if allows_other_namespace { object["spec"]["dataSourceRef"].clone() } else { Value::Null };

        match old {
            None => {
                for warning in kind.hooks.warnings_before_create(object) {
                    context.warn(warning);
                }

                // In upstream, a Job without labels shares one map with its Pod template. So it also gets the labels
                // that are generated for the Pods, such as `job-name`, and scripts select Jobs by those.
                let shares_labels = kind.storage == "jobs"
                    && context.has_default_labels()
                    && object["metadata"]["labels"].is_object()
                    && object["metadata"]["labels"] == object["spec"]["template"]["metadata"]["labels"];

                mutation::with_kind_context(context, |hooks| kind.prepare_create(object, hooks));

                if shares_labels {
                    object["metadata"]["labels"] = object["spec"]["template"]["metadata"]["labels"].clone();
                }
            }
            Some(old) => update::prepare(context, kind, self.subresource, object, old),
        }

        if data_source["namespace"].as_str().is_some_and(|namespace| !namespace.is_empty()) {
            object["spec"]["dataSourceRef"] = data_source;
        }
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

    /// Runs the validation rules of the object's kind. Rejects the object if they or the caller have found `errors`, and
    /// otherwise adds the kind's warnings to the response.
    fn check_rules(
        &self,
        object: &Value,
        old: Option<OldObject<'_>>,
        mut template: Option<&Template>,
        mut errors: ErrorList,
    ) -> Result<Validity, Status> {
        let context = self.context;
        let kind = &self.target.kind;
        let _step = context.trace.step("validate");

        // The rules must see the lists and maps that were sent empty. If the object has lost any, this is a copy with them.
        let as_sent = mutation::object_to_validate(context, self.subresource, self.admit, object);

        // A template knows nothing of the caller's errors or of such a copy, so it is neither used nor filled then.
        if !errors.is_empty() || matches!(as_sent, Cow::Owned(_)) {
            template = None;
        }
        if template.is_some_and(|template| template.is_known_valid(kind, object)) {
            return Ok(Validity::KnownFromTemplate);
        }

        errors.extend(match old {
            None => mutation::with_kind_context(context, |hooks| kind.validate_create(&as_sent, hooks)),
            Some(old) => update::validation_errors(context, kind, self.subresource, &as_sent, old),
        });
        if !errors.is_empty() {
            return Err(kind.invalid(meta::name(object), errors));
        }

        let warnings = match self.subresource {
            "" => mutation::with_kind_context(context, |hooks| kind.warnings(object, old.map(|(_, old)| old), hooks)),
            // A write to a subresource, such as the status, gets no warnings about the rest of the object.
            other => kind.strategies.get(other).map(|strategy| strategy.warnings(object)).unwrap_or_default(),
        };

        // Pods that match the template skip this function's rules, so they would miss any warning.
        if let Some(template) = template
            && warnings.is_empty()
        {
            template.keep_valid(object);
        }

        for warning in warnings {
            context.warn(warning);
        }
        Ok(Validity::Checked)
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

    /// Writes `new` over `old` in one transaction of the store. Without `old` it is a create, and without `new` a delete.
    /// `raw` has the parts of `new` that are serialized already.
    pub(super) async fn persist(
        &self,
        key: &str,
        old: Option<ReplacedObject<'_>>,
        new: Option<Value>,
        linked_writes: Vec<LinkedWrite>,
        mut raw: RawParts<'_>,
    ) -> Result<CommitOutcome, Status> {
        let engine = self.engine;
        let kind = &self.target.kind;

        // Both objects are needed in the kind's storage version. The caller has them in the requested version, which
        // is usually the same. If it is not, the old object is parsed from its stored form below.
        let stored_kind = engine.codec(kind)?.kind;
        let mut new = match new {
            Some(new) => Some(engine.to_storage_version(kind, &stored_kind, new).await?),
            None => None,
        };
        let (stored, mut old) = old.unzip();
        if old.is_some() && kind.api_version() != stored_kind.api_version() {
            old = None;
        }

        self.reached_store.store(true, Ordering::Relaxed);
        loop {
            // The parsed objects move into this block, so that they are freed before the store is called. The next
            // request then reuses their memory while it is in the CPU's caches.
            let mut encoded = {
                let old = old.take().or_else(|| stored.map(|stored| Cow::Owned(stored.value())));
                let new = new.take();
                let write = Write {
                    kind: &stored_kind,
                    key,
                    old: stored.zip(old.as_deref()),
                    new: new.as_ref(),
                    linked_writes: &linked_writes,
                };
                engine.encode_write(self.context, (key, stored), &write, std::mem::take(&mut raw)).await?
            };

            match engine.commit(self.context, &mut encoded).await {
                // As upstream does, try an object that is too large for the store once more without its managed fields.
                Err(rejection) if self.may_drop_managed_fields && rejection == Error::TooLarge.status() => {
                    let Some(smaller) = encoded.json.as_deref().and_then(without_managed_fields) else {
                        return Err(rejection); // It has none to drop.
                    };
                    new = Some(smaller);
                }
                outcome => return outcome,
            }
        }
    }

    /// Writes `new` over an existing object, or deletes that object if `new` is `None`.
    pub(super) async fn replace(
        &self,
        key: &str,
        old: ReplacedObject<'_>,
        new: Option<Value>,
        linked_writes: Vec<LinkedWrite>,
        raw: RawParts<'_>,
    ) -> Result<Attempt<Arc<Stored>>, Status> {
        match self.persist(key, Some(old), new, linked_writes, raw).await? {
            CommitOutcome::Done(stored) => Ok(Attempt::Done(stored)),
            // Another write came first. The failed transaction has returned the current version.
            CommitOutcome::Conflict(stored) => Ok(Attempt::Outdated(BaseVersion { stored, is_latest: true })),
            // An address or port that this attempt allocated was taken meanwhile. The next attempt allocates again.
            CommitOutcome::LinkedKeyExists(_) => Ok(Attempt::Outdated(self.read_latest(key).await?)),
        }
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

/// Parses an object and removes its managed fields. Returns `None` if it has none.
fn without_managed_fields(json: &[u8]) -> Option<Value> {
    let mut object: Value = deep::from_slice(json).ok()?;
    tree::remove(&mut object, &["metadata", "managedFields"])?;
    Some(object)
}
