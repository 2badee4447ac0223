//! A builder that declares a built-in kind.

use std::collections::BTreeMap;
use std::sync::Arc;

use trireme_machinery::gvk::{GroupVersionKind, api_version};
use trireme_machinery::schema::Schema;

use crate::disabled::Disabled;
use crate::empties::EmptyFields;
use crate::fn_hooks::{FnHooks, ValidateFn, ValidateUpdateFn, WarningsFn};
use crate::hooks::{Hooks, NoHooks};
use crate::rules::{NameRule, Propagation, Rules};
use crate::strategy::Strategy;
use crate::table::TableColumn;
use crate::{Kind, ScalePaths, Subresource};

/// The verbs most resources are served with.
const ALL_VERBS: [&str; 8] = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
/// The verbs of a `status` or `scale`.
pub(crate) const UPDATE_VERBS: [&str; 3] = ["get", "patch", "update"];

/// A kind before it is bound to its schema.
pub(crate) struct Definition {
    kind: Kind,
    type_name: String,
    /// The hook functions of a kind that does not set [`Definition::hooks`].
    fn_hooks: Option<FnHooks>,
}

impl Definition {
    /// A namespaced kind that is stored and has all verbs.
    pub(crate) fn new(group: &str, version: &str, kind: &str, plural: &str) -> Self {
        Self {
            type_name: type_name(group, version, kind),
            fn_hooks: Some(FnHooks::EMPTY),
            kind: Kind {
                group: group.to_owned(),
                version: version.to_owned(),
                kind: kind.to_owned(),
                list_kind: format!("{kind}List"),
                plural: plural.to_owned(),
                singular: kind.to_lowercase(),
                short_names: Vec::new(),
                categories: Vec::new(),
                namespaced: true,
                verbs: to_strings(&ALL_VERBS),
                deprecation: None,
                subresources: Vec::new(),
                scale: None,
                storage: plural.to_owned(),
                storage_version: api_version(group, version),
                rules: Rules { standard_finalizers: true, ..Rules::default() },
                schema: Arc::default(),
                ty: trireme_machinery::schema::TypeId(0),
                hooks: Arc::new(NoHooks),
                strategies: BTreeMap::new(),
                custom: None,
            },
        }
    }

    /// Makes the kind cluster-scoped.
    pub(crate) fn cluster_scoped(mut self) -> Self {
        self.kind.namespaced = false;
        self
    }

    /// Sets the short names.
    pub(crate) fn short_names(mut self, names: &[&str]) -> Self {
        self.kind.short_names = to_strings(names);
        self
    }

    /// Marks the kind as deprecated, with this warning.
    pub(crate) fn deprecated(mut self, warning: &str) -> Self {
        self.kind.deprecation = Some(warning.to_owned());
        self
    }

    /// Adds a category.
    pub(crate) fn category(mut self, category: &str) -> Self {
        self.kind.categories.push(category.to_owned());
        self
    }

    /// `metadata.generation` counts changes of its spec.
    pub(crate) fn tracks_generation(mut self) -> Self {
        self.kind.rules.generation = true;
        self
    }

    /// The status can be changed only through `status`, with this strategy, which never changes the spec.
    pub(crate) fn status(mut self, strategy: Strategy) -> Self {
        self.kind.rules.empties_status = true;
        self.kind.rules.keeps_status = true;
        self.update_subresource("status", &UPDATE_VERBS, strategy.resets(&["spec"]))
    }

    /// Serves a subresource that takes the whole object and changes a part of it.
    pub(crate) fn update_subresource(mut self, name: &'static str, verbs: &[&str], strategy: Strategy) -> Self {
        self.kind.strategies.insert(name, strategy);
        let kind = GroupVersionKind::new("", "", &*self.kind.kind);
        self.subresource(name, kind, verbs)
    }

    /// Updates ignore changes to the spec.
    pub(crate) fn preserves_spec(mut self) -> Self {
        self.kind.rules.keeps_spec = true;
        self
    }

    /// New objects may include a status.
    pub(crate) fn allow_status_on_create(mut self) -> Self {
        self.kind.rules.empties_status = false;
        self
    }

    /// An update must name the resourceVersion it is based on.
    pub(crate) fn requires_resource_version(mut self) -> Self {
        self.kind.rules.unconditional_update = false;
        self
    }

    /// A PUT of an absent object creates it.
    pub(crate) fn create_on_update(mut self) -> Self {
        self.kind.rules.create_on_update = true;
        self
    }

    /// Dependents are orphaned on delete by default.
    pub(crate) fn orphans_by_default(mut self) -> Self {
        self.kind.rules.propagation = Propagation::Orphan;
        self
    }

    /// Allows any finalizer name.
    pub(crate) fn allow_any_finalizer(mut self) -> Self {
        self.kind.rules.standard_finalizers = false;
        self
    }

    /// Sets the warning for a delete without a propagation policy.
    pub(crate) fn propagation_warning(mut self, warning: &'static str) -> Self {
        self.kind.rules.propagation_warning = Some(warning);
        self
    }

    /// The garbage collector ignores the kind.
    pub(crate) fn not_garbage_collected(mut self) -> Self {
        self.kind.rules.propagation = Propagation::Unsupported;
        self
    }

    /// An object's contents must be removed before the object is deleted.
    pub(crate) fn has_terminating_phase(mut self) -> Self {
        self.kind.rules.terminates = true;
        self
    }

    /// A delete returns the object instead of a Status.
    pub(crate) fn returns_deleted_object(mut self) -> Self {
        self.kind.rules.returns_deleted = true;
        self
    }

    /// The status tracks the usage that requests consume.
    pub(crate) fn tracks_usage(mut self) -> Self {
        self.kind.rules.tracks_usage = true;
        self
    }

    /// Sets the naming rule. The default is DNS subdomains.
    pub(crate) fn name_rule(mut self, rule: NameRule) -> Self {
        self.kind.rules.names = rule;
        self
    }

    /// Adds the `scale` subresource, as on Kubernetes' workloads.
    pub(crate) fn scale(mut self) -> Self {
        self.kind.scale = Some(ScalePaths {
            spec_replicas: "spec.replicas".to_owned(),
            status_replicas: "status.replicas".to_owned(),
            selector: Some("spec.selector".to_owned()),
        });
        self.subresource("scale", GroupVersionKind::new("autoscaling", "v1", "Scale"), &UPDATE_VERBS)
    }

    /// Serves a subresource that takes a kind of the same group.
    pub(crate) fn group_subresource(self, name: &str, kind: &str, verbs: &[&str]) -> Self {
        self.subresource(name, GroupVersionKind::new("", "", kind), verbs)
    }

    /// Serves a subresource.
    pub(crate) fn subresource(mut self, name: &str, kind: GroupVersionKind, verbs: &[&str]) -> Self {
        self.kind.subresources.push(Subresource { name: name.to_owned(), kind, verbs: to_strings(verbs) });
        self.kind.subresources.sort_by(|a, b| a.name.cmp(&b.name));
        self
    }

    /// Restricts the kind to these verbs.
    pub(crate) fn only_verbs(mut self, verbs: &[&str]) -> Self {
        self.kind.verbs = to_strings(verbs);
        self
    }

    /// Objects are returned in responses but never stored.
    pub(crate) fn not_stored(mut self) -> Self {
        self.kind.storage.clear();
        self
    }

    /// Stores objects under a prefix other than the plural name.
    pub(crate) fn storage_prefix(mut self, prefix: &str) -> Self {
        self.kind.storage = prefix.to_owned();
        self
    }

    /// Stores objects in another version.
    pub(crate) fn storage_version(mut self, api_version: &str) -> Self {
        self.kind.storage_version = api_version.to_owned();
        self
    }

    /// Sets the columns of `kubectl get`.
    pub(crate) fn table(self, columns: &'static [TableColumn]) -> Self {
        self.with_fn_hooks(|hooks| hooks.table = columns)
    }

    /// Sets the validator.
    pub(crate) fn validator(self, check: ValidateFn) -> Self {
        self.with_fn_hooks(|hooks| hooks.validate = Some(check))
    }

    /// Sets the validator for updates, if it differs from that for creates.
    pub(crate) fn update_validator(self, check: ValidateUpdateFn) -> Self {
        self.with_fn_hooks(|hooks| hooks.validate_update = Some(check))
    }

    /// Sets the warnings for writes.
    pub(crate) fn warn(self, warn: WarningsFn) -> Self {
        self.with_fn_hooks(|hooks| hooks.warn = Some(warn))
    }

    /// Sets the warnings for creates.
    pub(crate) fn warn_on_create(self, warn: WarningsFn) -> Self {
        self.with_fn_hooks(|hooks| hooks.warn_on_create = Some(warn))
    }

    fn with_fn_hooks(mut self, change: impl FnOnce(&mut FnHooks)) -> Self {
        change(self.fn_hooks.get_or_insert(FnHooks::EMPTY));
        self
    }

    /// Sets all hooks, for a kind that needs more than a table and validators.
    pub(crate) fn hooks(mut self, hooks: impl Hooks + 'static) -> Self {
        self.kind.hooks = Arc::new(hooks);
        self.fn_hooks = None;
        self
    }

    /// Binds the kind to its schema; `None` if the schema has no such type.
    pub(crate) fn bind(mut self, schema: &Arc<Schema>) -> Option<Kind> {
        self.kind.ty = schema.find(&self.type_name)?;
        self.kind.schema = schema.clone();
        if let Some(hooks) = self.fn_hooks {
            self.kind.hooks = Arc::new(hooks);
        }
        self.kind.rules.disabled = Disabled::find(schema, self.kind.ty);
        self.kind.rules.empty_fields = EmptyFields::find(schema, self.kind.ty);
        Some(self.kind)
    }
}

/// The name under which a type is published.
pub(crate) fn type_name(group: &str, version: &str, kind: &str) -> String {
    let prefix = group.split('.').next().unwrap_or_default();
    match prefix {
        "" => format!("io.k8s.api.core.{version}.{kind}"),
        "apiextensions" => format!("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.{version}.{kind}"),
        "apiregistration" => format!("io.k8s.kube-aggregator.pkg.apis.apiregistration.{version}.{kind}"),
        "meta" => format!("io.k8s.apimachinery.pkg.apis.meta.{version}.{kind}"),
        group => format!("io.k8s.api.{group}.{version}.{kind}"),
    }
}

fn to_strings(list: &[&str]) -> Vec<String> {
    list.iter().map(|s| (*s).to_owned()).collect()
}
