//! Applies one mutation of a MutatingAdmissionPolicy to an object.

use serde_json::{Map, Value as Json, json};
use trireme_cel::{Meter, Type, Value, limit, to_json};
use trireme_kinds::Kind;
use trireme_kinds::admission::{Names, made};
use trireme_machinery::go::quote;
use trireme_machinery::ownership::overlay;
use trireme_machinery::patch::json::Patch;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::Status;
use trireme_machinery::{Error, codec, meta};

use super::configured::{Policy, Rules};
use crate::admission::expressions::{Activation, Compiled, Evaluator};
use crate::input::decode;

/// A policy's `mutations`, which are applied in order.
pub(super) struct Mutations {
    pub(super) list: Vec<Mutation>,
    /// Whether they are reapplied if a later plugin changes the object.
    pub(super) is_reinvoked: bool,
}

/// One mutation.
pub(super) struct Mutation {
    form: Form,
    expression: Compiled,
}

/// The type of an expression's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// An apply configuration: `Object{…}`.
    Configuration,
    /// A JSON patch: `[JSONPatch{…}]`.
    Patch,
}

/// Why a mutation failed.
#[derive(Debug)]
pub(super) enum Failed {
    /// Rejects the write unless the policy's failure policy is Ignore.
    Denied(String),
    /// Returned to the client as it is.
    Rejected(Status),
}

impl From<String> for Failed {
    fn from(reason: String) -> Self {
        Self::Denied(reason)
    }
}

// === impl Mutations ===

impl Rules for Mutations {
    fn read(spec: &Json, names: Names) -> Self {
        let names = names.with_patches();
        let mutations = spec["mutations"].as_array().into_iter().flatten();
        Self {
            list: mutations.map(|mutation| Mutation::read(mutation, &names)).collect(),
            is_reinvoked: spec["reinvocationPolicy"] == "IfNeeded",
        }
    }
}

// === impl Mutation ===

impl Mutation {
    fn read(mutation: &Json, names: &Names) -> Self {
        let of = |name: &str| made(name).map_or(Type::Dyn, Type::Object);
        let (form, key, wanted) = match mutation["patchType"].as_str() {
            Some("JSONPatch") => (Form::Patch, "jsonPatch", Type::list(of("JSONPatch"))),
            _ => (Form::Configuration, "applyConfiguration", of("Object")),
        };
        let source = mutation[key]["expression"].as_str().unwrap_or_default();
        Self { form, expression: Compiled::new(names, source, &[wanted]) }
    }

    /// Mutates `object`, which is of this kind. The result is decoded and defaulted like a request body.
    pub(super) fn apply(
        &self,
        policy: &Policy<Mutations>,
        kind: &Kind,
        object: &Json,
        activation: Activation,
    ) -> Result<Json, Failed> {
        if let Err(reason) = &self.expression.program {
            return Err(reason.clone().into());
        }
        let mut evaluator = Evaluator::new(activation, &policy.variables, Meter::new(limit::REQUEST));
        let value = evaluator.value(&self.expression).map_err(|spent| spent.to_string())??;
        let mut changed = match self.form {
            Form::Configuration => configured(kind, object, &value)?,
            Form::Patch => patched(kind, object, &value)?,
        };
        kind.default(&mut changed);
        Ok(changed)
    }
}

/// Merges the fields of `Object{…}` into the object.
fn configured(kind: &Kind, object: &Json, value: &Value) -> Result<Json, Failed> {
    check_names(value, "Object")?;
    let mut config = to_json(value).map_err(|error| error.to_string())?;
    meta::set_gvk(&mut config, &meta::gvk(object));
    let merged = overlay(&kind.schema, kind.ty, object, &config);
    let merged = merged.map_err(|mismatch| format!("error applying patch: {mismatch}"))?;
    let decoded = decode::decode(kind, merged, Strictness::Ignore);
    decoded.map(|(object, _)| object).map_err(|status| Failed::Denied(status.message))
}

/// Applies `[JSONPatch{…}]` to the object. A failed `test` operation leaves the object unchanged.
fn patched(kind: &Kind, object: &Json, value: &Value) -> Result<Json, Failed> {
    let operations = value.as_list().map_err(|error| error.to_string())?;
    let operations = operations.iter().map(operation).collect::<Result<Vec<Json>, String>>()?;
    let patch = Patch::decode(&operations.into()).map_err(|error| error.to_string())?;
    let patched = match patch.apply(object) {
        Ok(patched) => patched,
        Err(Error::PatchTest(_)) => return Ok(object.clone()),
        Err(error) => return Err(format!("JSON Patch: {error}").into()),
    };
    match decode::decode(kind, patched, Strictness::Report) {
        Ok((object, odd)) if odd.is_empty() => Ok(object),
        Ok((_, odd)) => Err(Failed::Rejected(Status::internal(codec::strict_error(&odd)))),
        Err(status) => Err(Failed::Rejected(Status::internal(status.message))),
    }
}

/// `JSONPatch{…}` as JSON.
fn operation(result: &Value) -> Result<Json, String> {
    let Value::Map(fields) = result else {
        return Err("type mismatch: JSONPatchType.expression should evaluate to array of JSONPatch".to_owned());
    };
    let mut operation = Map::from_iter([("op".to_owned(), json!("")), ("path".to_owned(), json!(""))]);
    for (key, value) in fields.iter() {
        let name = key.to_string();
        if name == "value"
            && let Value::Map(object) = value
            && let Some(ty) = object.object_type()
        {
            check_names(value, &ty.name)?;
        }
        let value = to_json(value).map_err(|error| {
            format!("JSONPath valueExpression evaluated to a type that could not marshal to JSON: {error}")
        })?;
        operation.insert(name, value);
    }
    Ok(operation.into())
}

/// Checks that each object in an expression's result has the type name of its field's path.
fn check_names(value: &Value, path: &str) -> Result<(), String> {
    let mut wrong = Vec::new();
    find_misnamed(value, path, &mut wrong);
    if wrong.is_empty() { Ok(()) } else { Err(format!("type mismatch: {}", wrong.join("\n"))) }
}

fn find_misnamed(result: &Value, path: &str, wrong: &mut Vec<String>) {
    match result {
        Value::Map(fields) => {
            let ty = fields.object_type();
            if let Some(ty) = ty.filter(|ty| *ty.name != *path) {
                let (found, wanted) = (quote(&ty.name), quote(path));
                wrong.push(format!(
                    "unexpected type name {found}, expected {wanted}, which matches field name path from root Object type"
                ));
            }
            for (key, value) in fields.iter() {
                match ty {
                    Some(_) => find_misnamed(value, &format!("{path}.{key}"), wrong),
                    None => find_misnamed(value, path, wrong),
                }
            }
        }
        Value::List(items) => items.iter().for_each(|item| find_misnamed(item, path, wrong)),
        _ => {}
    }
}
