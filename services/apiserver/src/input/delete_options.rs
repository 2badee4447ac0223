//! Reads and validates the options of a delete, from its body or its query.

use serde_json::{Value, json};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;
use trireme_machinery::tree;

use super::delete_body;
use super::options::{bool_param, check_dry_run, int_param, reject_invalid_options};
use crate::types::Request;

/// The option that deletes an unreadable object.
pub(crate) const UNSAFE_DELETE_OPTION: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

/// The propagation policy for a deleted object's dependents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Propagation {
    /// They are orphaned.
    Orphan,
    /// They are deleted afterwards.
    Background,
    /// They are deleted first.
    Foreground,
}

/// DeleteOptions.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeleteOptions {
    /// Do everything but delete.
    pub(crate) dry_run: bool,
    /// The grace period in seconds.
    pub(crate) grace_period_seconds: Option<i64>,
    /// The precondition on the object's UID.
    pub(crate) uid: Option<String>,
    /// The precondition on the object's resourceVersion.
    pub(crate) resource_version: Option<String>,
    /// The legacy form of the propagation policy.
    pub(crate) orphan_dependents: Option<bool>,
    /// The propagation policy.
    pub(crate) propagation: Option<Propagation>,
    /// Whether [`UNSAFE_DELETE_OPTION`] is set.
    pub(crate) is_unsafe: bool,
}

// === impl Propagation ===

impl Propagation {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "Orphan" => Some(Self::Orphan),
            "Background" => Some(Self::Background),
            "Foreground" => Some(Self::Foreground),
            _ => None,
        }
    }
}

// === impl DeleteOptions ===

impl DeleteOptions {
    /// Reads the options of a delete or deletecollection. If there is a body, the query is ignored.
    pub(crate) fn read(request: &Request) -> Result<Self, Status> {
        let options = Self::from_value(&delete_body::read(request)?.map_or_else(|| query_object(request), Ok)?)?;
        if options.is_unsafe && request.info.verb == "deletecollection" {
            let reason = "is not allowed with DELETECOLLECTION, try again after removing the option";
            reject_invalid_options(
                "DeleteOptions",
                vec![field::invalid(&Path::new(UNSAFE_DELETE_OPTION), &true, reason)],
            )?;
        }
        Ok(options)
    }

    /// Parses and validates a DeleteOptions object.
    pub(crate) fn from_value(options: &Value) -> Result<Self, Status> {
        reject_invalid_options("DeleteOptions", validate(options))?;
        let precondition = |name: &str| options["preconditions"][name].as_str().map(str::to_owned);
        Ok(Self {
            dry_run: !tree::list(options, &["dryRun"]).is_empty(),
            grace_period_seconds: options["gracePeriodSeconds"].as_i64(),
            uid: precondition("uid"),
            resource_version: precondition("resourceVersion"),
            orphan_dependents: options["orphanDependents"].as_bool(),
            propagation: options["propagationPolicy"].as_str().and_then(Propagation::parse),
            is_unsafe: options[UNSAFE_DELETE_OPTION] == true,
        })
    }

    /// Returns the options as the object that admission receives.
    pub(crate) fn to_object(&self) -> Value {
        build_object([
            (&["gracePeriodSeconds"], json!(self.grace_period_seconds)),
            (&["preconditions", "uid"], json!(self.uid)),
            (&["preconditions", "resourceVersion"], json!(self.resource_version)),
            (&["orphanDependents"], json!(self.orphan_dependents)),
            (&["propagationPolicy"], json!(self.propagation.map(|policy| format!("{policy:?}")))),
            (&["dryRun"], json!(self.dry_run.then_some(["All"]))),
        ])
    }
}

/// Builds the DeleteOptions object for a query.
fn query_object(request: &Request) -> Result<Value, Status> {
    let non_empty = |name: &str| request.param(name).filter(|value| !value.is_empty());
    Ok(build_object([
        (&["gracePeriodSeconds"], json!(int_param(request, "gracePeriodSeconds")?)),
        (&["preconditions", "uid"], json!(non_empty("uid"))),
        (&["preconditions", "resourceVersion"], json!(non_empty("resourceVersion"))),
        (&["orphanDependents"], json!(bool_param(request, "orphanDependents"))),
        (&["propagationPolicy"], json!(non_empty("propagationPolicy"))),
        (&["dryRun"], request.params("dryRun").collect()),
        (&[UNSAFE_DELETE_OPTION], json!(bool_param(request, UNSAFE_DELETE_OPTION))),
    ]))
}

/// Builds a DeleteOptions object from the non-null fields.
fn build_object<const N: usize>(fields: [(&[&str], Value); N]) -> Value {
    let mut object = json!({"kind": "DeleteOptions", "apiVersion": "meta.k8s.io/v1"});
    for (path, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
        tree::set(&mut object, path, value);
    }
    object
}

fn validate(options: &Value) -> ErrorList {
    let is_set = |name: &str| !options[name].is_null();
    let mut errors = ErrorList::new();
    if let Some(policy) = options["propagationPolicy"].as_str() {
        let path = Path::new("propagationPolicy");
        if is_set("orphanDependents") {
            errors.push(field::invalid(&path, policy, "orphanDependents and deletionPropagation cannot be both set"));
        }
        if Propagation::parse(policy).is_none() {
            errors.push(field::not_supported(&path, &policy, ["Foreground", "Background", "Orphan", "nil"]));
        }
    }
    errors.extend(check_dry_run(tree::items(&options["dryRun"]).filter_map(Value::as_str)));
    for other in ["propagationPolicy", "orphanDependents", "gracePeriodSeconds", "preconditions"] {
        if options[UNSAFE_DELETE_OPTION] == true && is_set(other) {
            errors.push(field::invalid(
                &Path::new(UNSAFE_DELETE_OPTION),
                &true,
                format!("cannot be set together with .{other}"),
            ));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_parameter_is_no_precondition() {
        let query = ["uid", "resourceVersion"].map(|name| (name.to_owned(), String::new())).into();
        let options = DeleteOptions::read(&Request { query, ..Request::default() }).unwrap();
        assert_eq!((options.uid, options.resource_version), (None, None));
    }

    #[test]
    fn body_overrides_query() {
        let query = [("gracePeriodSeconds", "3"), ("propagationPolicy", "Orphan")];
        let query = query.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let mut request = Request { query, content_type: "application/json".to_owned(), ..Request::default() };
        let from_query = DeleteOptions::read(&request).unwrap();
        assert_eq!((from_query.grace_period_seconds, from_query.propagation), (Some(3), Some(Propagation::Orphan)));
        request.body = json!({"preconditions": {"uid": "u"}, "dryRun": ["All"]}).to_string().into();
        let from_body = DeleteOptions::read(&request).unwrap();
        assert_eq!(
            (from_body.grace_period_seconds, from_body.uid.as_deref(), from_body.dry_run),
            (None, Some("u"), true)
        );
    }
}
