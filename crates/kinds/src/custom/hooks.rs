//! The hooks of a custom resource, built from its definition.

use std::sync::{Arc, OnceLock};

use jiff::Timestamp;
use serde_json::Value;
use trireme_machinery::field::ErrorList;
use trireme_machinery::path::Path;

use super::columns::PrinterColumn;
use super::{CrdVersion, finalizers, lists, scale};
use crate::ScalePaths;
use crate::apiextensions::{Rules, embedded, values};
use crate::check::JsonField;
use crate::hooks::{Context, Hooks};
use crate::strategy::{Strategy, reset};
use crate::table::Column;

#[derive(Debug)]
pub(super) struct CustomResource {
    custom: Arc<CrdVersion>,
    columns: Vec<PrinterColumn>,
    /// The paths that field selectors may use, without the leading dot.
    selectable: Vec<String>,
    has_status: bool,
    /// Compiled on the first write. Kinds are defined by the task that feeds the watch cache, which must not wait for
    /// compilation.
    rules: OnceLock<Option<Rules>>,
    scale: Option<ScalePaths>,
}

impl CustomResource {
    pub(super) fn new(custom: Arc<CrdVersion>, version: &JsonField<'_>, has_status: bool) -> Self {
        let path = |field: &JsonField<'_>| field.str("jsonPath").trim_start_matches('.').to_owned();
        Self {
            rules: OnceLock::new(),
            custom,
            columns: PrinterColumn::for_version(version),
            selectable: version.list("selectableFields").iter().map(path).collect(),
            has_status,
            scale: scale::paths(version),
        }
    }

    fn rules(&self) -> Option<&Rules> {
        self.rules.get_or_init(|| Rules::new(&self.custom.props)).as_ref()
    }

    /// Validates an object. Values that an update leaves unchanged are not validated again.
    fn check(&self, object: &Value, old: Option<&Value>, ctx: &Context<'_>) -> ErrorList {
        let (props, root) = (&self.custom.props, Path::nil());
        let mut errors = ErrorList::new();
        values::validate(props, object, old, &root, &mut errors);
        if let Some(paths) = &self.scale {
            errors.extend(scale::validate_spec(paths, object));
            errors.extend(scale::validate_status(paths, object));
        }
        embedded::validate(props, object, &root, &mut errors);
        errors.extend(self.duplicate_errors(object, old));
        errors.extend(self.rule_violations(object, old, &errors, ctx));
        errors
    }

    /// The strategy of the `status` subresource.
    pub(super) fn status_strategy(self: Arc<Self>) -> Strategy {
        Strategy::new(move |new, old, ctx| self.check_status(new, old, ctx))
            .never_owns(&["spec"])
            .never_owns(&["metadata"])
            .with_prepare(reset_all_but_status)
    }

    fn check_status(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        if let (Some(props), Some(status)) = (self.custom.props.properties.get("status"), new.get("status")) {
            values::validate(props, status, old.get("status"), &Path::new("status"), &mut errors);
        }
        if let Some(paths) = &self.scale {
            errors.extend(scale::validate_status(paths, new));
        }
        errors.extend(self.duplicate_errors(new, Some(old)));
        errors.extend(self.rule_violations(new, Some(old), &errors, ctx));
        errors
    }

    /// Errors for duplicates in sets and map lists; none if the old object already had duplicates.
    fn duplicate_errors(&self, object: &Value, old: Option<&Value>) -> ErrorList {
        let find = |object: &Value| {
            let mut errors = ErrorList::new();
            lists::validate(&self.custom.props, object, &Path::nil(), &mut errors);
            errors
        };
        let errors = find(object);
        let is_new = !errors.is_empty() && old.is_none_or(|old| find(old).is_empty());
        if is_new { errors } else { ErrorList::new() }
    }

    /// The rules that an object violates.
    fn rule_violations(&self, object: &Value, old: Option<&Value>, errors: &ErrorList, ctx: &Context<'_>) -> ErrorList {
        let props = &self.custom.props;
        self.rules().map(|rules| rules.check(props, object, old, errors, ctx.interrupt)).unwrap_or_default()
    }
}

impl Hooks for CustomResource {
    fn bumps_generation(&self, new: &Value, old: &Value) -> bool {
        let is_relevant = |key: &str| match key {
            "apiVersion" | "kind" | "metadata" => false,
            "status" => !self.has_status,
            _ => true,
        };
        let differs = |a: &Value, b: &Value| {
            a.as_object().into_iter().flatten().any(|(key, value)| is_relevant(key) && b.get(key) != Some(value))
        };
        differs(new, old) || differs(old, new)
    }

    fn validate(&self, object: &Value, ctx: &Context<'_>) -> ErrorList {
        self.check(object, None, ctx)
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        self.check(new, Some(old), ctx)
    }

    fn warnings(&self, new: &Value, old: Option<&Value>, ctx: &Context<'_>) -> Vec<String> {
        let mut warnings = match (self.rules(), old) {
            (Some(rules), Some(old)) => rules.warnings(&self.custom.props, new, old, ctx.interrupt),
            _ => Vec::new(),
        };
        warnings.extend(finalizers::warnings(new, old));
        warnings
    }

    fn columns(&self) -> Vec<Column> {
        self.columns.iter().map(|printer| printer.column.clone()).collect()
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        self.columns.iter().map(|printer| printer.cell(object, now)).collect()
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        self.selectable.iter().map(String::as_str).collect()
    }
}

/// Takes only the status, managed fields and resource version from the request.
fn reset_all_but_status(new: &mut Value, old: &Value, _: &Context<'_>) {
    let requested = std::mem::replace(new, old.clone());
    reset(new, &requested, &["status"]);
    reset(new, &requested, &["metadata", "managedFields"]);
    reset(new, &requested, &["metadata", "resourceVersion"]);
}
