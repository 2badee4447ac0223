//! A kind's rules that its schema cannot express.

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use serde_json::Value;
use trireme_cel::Interrupt;
use trireme_machinery::field::ErrorList;

use crate::table::{self, Column, TableColumn};

/// Who sends a request; some kinds record it (CertificateSigningRequest).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Requester {
    /// User name.
    pub name: String,
    /// User id, empty if unknown.
    pub uid: String,
    /// Groups of the user.
    pub groups: Vec<String>,
    /// What the authenticator knows besides.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The request that hooks run in.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The API server's time.
    pub now: Timestamp,
    /// Who asks; `None` for the API server itself.
    pub requester: Option<&'a Requester>,
    /// What ends the evaluation of rules when nobody waits for the answer any more.
    pub interrupt: Option<&'a Interrupt>,
}

impl Context<'_> {
    /// A request of the API server itself.
    pub fn internal(now: Timestamp) -> Self {
        Self { now, requester: None, interrupt: None }
    }
}

/// The rules of a kind. Every default is what most kinds do. `obj` is always decoded and settled (see
/// `trireme_machinery::schema`), so absent and empty are as Kubernetes would encode them; only what validates also sees the
/// [`Empties`](crate::Empties) that a client sent.
pub trait Hooks: fmt::Debug + Send + Sync {
    /// Sets the defaults that are not constants. Runs after the constant ones, on every decode.
    fn default(&self, obj: &mut Value) {
        let _ = obj;
    }

    /// Warnings about what [`Hooks::prepare_create`] is going to rewrite. They go with a refusal too.
    fn warnings_before_create(&self, obj: &Value) -> Vec<String> {
        let _ = obj;
        Vec::new()
    }

    /// Changes a new object before it is validated. Status and generation are already set by the kind's rules.
    fn prepare_create(&self, obj: &mut Value, ctx: &Context<'_>) {
        let _ = (obj, ctx);
    }

    /// Changes an updated object before it is validated. The old status is already in place.
    fn prepare_update(&self, new: &mut Value, old: &Value, ctx: &Context<'_>) {
        let _ = (new, old, ctx);
    }

    /// Whether an update counts as a new generation: something changed that is neither metadata nor status.
    fn bumps_generation(&self, new: &Value, old: &Value) -> bool {
        let differs = |a: &Value, b: &Value| {
            a.as_object().into_iter().flatten().any(|(key, value)| {
                !matches!(key.as_str(), "apiVersion" | "kind" | "metadata" | "status") && b.get(key) != Some(value)
            })
        };
        differs(new, old) || differs(old, new)
    }

    /// What is wrong with a new object, metadata aside.
    fn validate(&self, obj: &Value, ctx: &Context<'_>) -> ErrorList {
        let _ = (obj, ctx);
        ErrorList::new()
    }

    /// What is wrong with an update, metadata aside.
    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let _ = old;
        self.validate(new, ctx)
    }

    /// Removes what is checked but not kept. Runs after validation.
    fn settle_stored(&self, obj: &mut Value) {
        let _ = obj;
    }

    /// Warnings that go with the answer to a create or an update (`old` is the object before).
    fn warnings(&self, obj: &Value, old: Option<&Value>, ctx: &Context<'_>) -> Vec<String> {
        let _ = (obj, old, ctx);
        Vec::new()
    }

    /// The columns of a Table of this kind, with what stands in their cells.
    fn table(&self) -> &'static [TableColumn] {
        table::PLAIN
    }

    /// The columns of a Table of this kind, as they are published.
    fn columns(&self) -> Vec<Column> {
        self.table().iter().map(TableColumn::published).collect()
    }

    /// The cells of one row, one for each column.
    fn cells(&self, obj: &Value, now: Timestamp) -> Vec<Value> {
        self.table().iter().map(|column| column.cell(obj, now)).collect()
    }

    /// The names that a field selector may use besides `metadata.name` and `metadata.namespace`.
    fn selectable_field_names(&self) -> Vec<&str> {
        Vec::new()
    }

    /// Where [`Hooks::selectable_field`] looks, if that is not under the names.
    fn selectable_field_paths(&self) -> Vec<&str> {
        self.selectable_field_names()
    }

    /// The value of one of [`Hooks::selectable_field_names`].
    fn selectable_field(&self, obj: &Value, name: &str) -> String {
        let value = name.split('.').try_fold(obj, |value, key| value.get(key));
        match value {
            Some(Value::String(text)) => text.clone(),
            Some(Value::Null) | None => String::new(),
            Some(other) => other.to_string(),
        }
    }

    /// Seconds of grace that a deletion gives the object: `None` if it is deleted at once. `requested` is what the
    /// client asked for.
    fn graceful_delete(&self, obj: &Value, requested: Option<i64>) -> Option<i64> {
        let _ = (obj, requested);
        None
    }

    /// Changes an object of a kind that [terminates](crate::Rules::terminates) when it is first deleted. It has its
    /// deletionTimestamp and the garbage collector's finalizers already.
    fn prepare_termination(&self, new: &mut Value, old: &Value, now: Timestamp) {
        let _ = (new, old, now);
    }

    /// Whether something besides `metadata.finalizers` keeps a deleted object from going.
    fn is_held(&self, obj: &Value) -> bool {
        let _ = obj;
        false
    }

    /// Turns an object of this version into the version that is stored.
    fn upgrade(&self, obj: Value) -> Value {
        obj
    }

    /// Turns a stored object into this version.
    fn downgrade(&self, obj: Value) -> Value {
        obj
    }
}

/// The rules of a kind that has no rules of its own.
#[derive(Debug)]
pub struct NoHooks;

impl Hooks for NoHooks {}
