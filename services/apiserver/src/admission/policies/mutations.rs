//! Applies one mutation of a MutatingAdmissionPolicy to an object.

use serde_json::{Map, Value as Json, json};
use trireme_cel::{Meter, Type, Value, limit, to_json};
use trireme_kinds::Kind;
use trireme_kinds::admission::{Environment, patch_object_type};
use trireme_machinery::go::quote;
use trireme_machinery::ownership::overlay;
use trireme_machinery::patch::json::Patch;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::Status;
use trireme_machinery::{Error, codec, meta};

use super::source::{Policy, Rules};
use crate::admission::expressions::{Activation, Compiled, Evaluator};
use crate::input::decode;

/// A policy's `mutations`, which are applied in order.
pub(super) struct Mutations {
    pub(super) list: Vec<Mutation>,
    /// Whether they are reapplied if a later plugin changes the object.
    pub(super) reinvoke_if_needed: bool,
}

/// One mutation.
pub(super) struct Mutation {
    patch_type: PatchType,
    expression: Compiled,
}

/// The type of an expression's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PatchType {
    /// An apply configuration: `Object{…}`.
    ApplyConfiguration,
    /// A JSON patch: `[JSONPatch{…}]`.
    JsonPatch,
}

/// Why a mutation failed.
#[derive(Debug)]
pub(super) enum MutationError {
    /// Rejects the write unless the policy's failure policy is Ignore.
    PolicyFailure(String),
    /// Returned to the client as it is.
    Fatal(Status),
}

impl From<String> for MutationError {
    fn from(reason: String) -> Self {
        Self::PolicyFailure(reason)
    }
}

// === impl Mutations ===

impl Rules for Mutations {
    fn compile(spec: &Json, env: Environment) -> Self {
        let env = env.with_patches();
        let mutations = spec["mutations"].as_array().into_iter().flatten();
        Self {
            list: mutations.map(|mutation| Mutation::read(mutation, &env)).collect(),
            reinvoke_if_needed: spec["reinvocationPolicy"] == "IfNeeded",
        }
    }
}

// === impl Mutation ===

impl Mutation {
    fn read(mutation: &Json, env: &Environment) -> Self {
        let object_type = |name: &str| patch_object_type(name).map_or(Type::Dyn, Type::Object);
        let (patch_type, key, expected) = match mutation["patchType"].as_str() {
            Some("JSONPatch") => (PatchType::JsonPatch, "jsonPatch", Type::list(object_type("JSONPatch"))),
            _ => (PatchType::ApplyConfiguration, "applyConfiguration", object_type("Object")),
        };
        let source = mutation[key]["expression"].as_str().unwrap_or_default();
        Self { patch_type, expression: Compiled::new(env, source, &[expected]) }
    }

    /// Mutates `object`, which is of this kind. The result is decoded and defaulted like a request body.
    pub(super) fn apply(
        &self,
        policy: &Policy<Mutations>,
        kind: &Kind,
        object: &Json,
        activation: Activation,
    ) -> Result<Json, MutationError> {
        if let Err(reason) = &self.expression.program {
            return Err(reason.clone().into());
        }
        let mut evaluator = Evaluator::new(activation, &policy.variables, Meter::new(limit::REQUEST));
        let value = evaluator.value(&self.expression).map_err(|exceeded| exceeded.to_string())??;
        let mut changed = match self.patch_type {
            PatchType::ApplyConfiguration => apply_configuration(kind, object, &value)?,
            PatchType::JsonPatch => apply_json_patch(kind, object, &value)?,
        };
        kind.default(&mut changed);
        Ok(changed)
    }
}

/// Merges the fields of `Object{…}` into the object.
fn apply_configuration(kind: &Kind, object: &Json, value: &Value) -> Result<Json, MutationError> {
    check_type_names(value, "Object")?;
    let mut config = to_json(value).map_err(|error| error.to_string())?;
    meta::set_gvk(&mut config, &meta::gvk(object));
    let merged = overlay(&kind.schema, kind.ty, object, &config);
    let merged = merged.map_err(|mismatch| format!("error applying patch: {mismatch}"))?;
    let decoded = decode::decode(kind, merged, Strictness::Ignore);
    decoded.map(|(object, _)| object).map_err(|status| MutationError::PolicyFailure(status.message))
}

/// Applies `[JSONPatch{…}]` to the object. A failed `test` operation leaves the object unchanged.
fn apply_json_patch(kind: &Kind, object: &Json, value: &Value) -> Result<Json, MutationError> {
    let operations = value.as_list().map_err(|error| error.to_string())?;
    let operations = operations.iter().map(operation_to_json).collect::<Result<Vec<Json>, String>>()?;
    let patch = Patch::decode(&operations.into()).map_err(|error| error.to_string())?;
    let patched = match patch.apply(object) {
        Ok(patched) => patched,
        Err(Error::PatchTest(_)) => return Ok(object.clone()),
        Err(error) => return Err(format!("JSON Patch: {error}").into()),
    };
    match decode::decode(kind, patched, Strictness::Report) {
        Ok((object, strict_errors)) if strict_errors.is_empty() => Ok(object),
        Ok((_, strict_errors)) => Err(MutationError::Fatal(Status::internal(codec::strict_error(&strict_errors)))),
        Err(status) => Err(MutationError::Fatal(Status::internal(status.message))),
    }
}

/// Converts `JSONPatch{…}` to JSON.
fn operation_to_json(result: &Value) -> Result<Json, String> {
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
            check_type_names(value, &ty.name)?;
        }
        let value = to_json(value).map_err(|error| {
            format!("JSONPath valueExpression evaluated to a type that could not marshal to JSON: {error}")
        })?;
        operation.insert(name, value);
    }
    Ok(operation.into())
}

/// Checks that each object in an expression's result has the type name of its field's path.
fn check_type_names(value: &Value, path: &str) -> Result<(), String> {
    let mut errors = Vec::new();
    find_misnamed(value, path, &mut errors);
    if errors.is_empty() { Ok(()) } else { Err(format!("type mismatch: {}", errors.join("\n"))) }
}

fn find_misnamed(result: &Value, path: &str, errors: &mut Vec<String>) {
    match result {
        Value::Map(fields) => {
            let ty = fields.object_type();
            if let Some(ty) = ty.filter(|ty| *ty.name != *path) {
                let (found, expected) = (quote(&ty.name), quote(path));
                errors.push(format!(
                    "unexpected type name {found}, expected {expected}, which matches field name path from root Object type"
                ));
            }
            for (key, value) in fields.iter() {
                match ty {
                    Some(_) => find_misnamed(value, &format!("{path}.{key}"), errors),
                    None => find_misnamed(value, path, errors),
                }
            }
        }
        Value::List(items) => items.iter().for_each(|item| find_misnamed(item, path, errors)),
        _ => {}
    }
}
