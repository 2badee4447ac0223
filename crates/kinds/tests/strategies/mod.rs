//! How writes prepare and validate objects. The rules and messages are those of each kind's upstream `strategy.go` and
//! `validation.go`.

mod certificates;
mod custom;
mod fields;
mod objects;
mod status;

use serde_json::{Value, json};
use trireme_kinds::{Context, Kind, Registry};
use trireme_machinery::schema::decode::Strictness;

use crate::validation::merge_json;

const NOW: &str = "2026-01-02T00:00:00Z";
const EARLIER: &str = "2026-01-01T00:00:00Z";

/// An object after a write, and the write's result.
struct WriteResult {
    kind: &'static Kind,
    object: Value,
    errors: Vec<String>,
}

fn context() -> Context<'static> {
    Context::internal(NOW.parse().unwrap())
}

/// An object as if it were read from the store.
fn stored(kind: &str, object: Value) -> WriteResult {
    let kind = Registry::builtin().iter().find(|candidate| candidate.kind == kind).unwrap();
    let metadata =
        json!({"name": "a", "namespace": kind.namespaced.then_some("n"), "uid": "u", "resourceVersion": "1"});
    let (mut object, _) = kind.decode(merge_json(&json!({"metadata": metadata}), &object), Strictness::Ignore).unwrap();
    kind.default(&mut object);
    WriteResult { kind, object, errors: Vec::new() }
}

fn create(kind: &str, object: Value) -> WriteResult {
    let WriteResult { kind, mut object, .. } = stored(kind, object);
    kind.prepare_create(&mut object, &context());
    let errors = kind.validate_create(&object, &context()).iter().map(ToString::to_string).collect();
    WriteResult { kind, object, errors }
}

impl WriteResult {
    fn patch(&self, subresource: &str, change: Value) -> Self {
        let Self { kind, mut object, .. } = stored(&self.kind.kind, merge_json(&self.object, &change));
        kind.prepare_subresource(subresource, &mut object, &self.object, &context());
        let errors = kind.validate_subresource(subresource, &object, &self.object, &context());
        Self { kind, object, errors: errors.iter().map(ToString::to_string).collect() }
    }

    fn spec(&self, spec: Value) -> Self {
        self.patch("", json!({"spec": spec}))
    }

    fn status(&self, status: Value) -> Self {
        self.patch("status", json!({"status": status}))
    }

    #[track_caller]
    fn assert_accepted(self) -> Self {
        assert!(self.errors.is_empty(), "{:?}", self.errors);
        self
    }

    #[track_caller]
    fn assert_rejected(&self, expected: &str) {
        assert!(self.errors.iter().any(|error| error.contains(expected)), "no {expected:?} in {:?}", self.errors);
    }
}

/// Conditions whose status is True.
fn true_conditions(types: &[&str]) -> Value {
    types.iter().map(|ty| json!({"type": ty, "status": "True"})).collect()
}
