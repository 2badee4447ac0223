//! Resources as paths and operations.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use trireme_kinds::{Kind, Registry, Subresource};
use trireme_machinery::gvk::{self, GroupVersionKind};
use trireme_machinery::schema::{Schema, Shape, TypeId};

use super::encoded::Encoded;
use super::operation::{self, FORMS, OK, Operation};
use super::schemas::{Dialect, META, STATUS, Schemas, names_of};
use super::{JSON, names};
use crate::describe::describe;

const CREATED: &[(&str, &str)] = &[("200", "OK"), ("201", "Created"), ("202", "Accepted")];
const PUT: &[(&str, &str)] = &[("200", "OK"), ("201", "Created")];
const DELETED: &[(&str, &str)] = &[("200", "OK"), ("202", "Accepted")];
const ANY: &[&str] = &["*/*"];
/// The body of a delete. Its descriptions also suit the fields of other options.
const DELETES: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
/// The deprecation note for paths below `/watch`.
const DEPRECATED: &str = "deprecated: use the 'watch' parameter with a list operation instead";

/// The media types of requests and responses.
struct MediaTypes {
    consumes: &'static [&'static str],
    produces: &'static [&'static str],
    /// The media types of lists, which are watched at the same path.
    lists: &'static [&'static str],
    patches: &'static [&'static str],
    /// Whether there are paths below `/watch`.
    watches: bool,
}

const BUILTIN: MediaTypes = MediaTypes {
    consumes: ANY,
    produces: FORMS,
    lists: &[
        JSON,
        "application/yaml",
        "application/vnd.kubernetes.protobuf",
        "application/json;stream=watch",
        "application/vnd.kubernetes.protobuf;stream=watch",
    ],
    patches: &[
        "application/json-patch+json",
        "application/merge-patch+json",
        "application/strategic-merge-patch+json",
        "application/apply-patch+yaml",
    ],
    watches: true,
};
const CUSTOM: MediaTypes = MediaTypes {
    consumes: &[JSON, "application/yaml"],
    produces: &[JSON, "application/yaml"],
    lists: &[JSON, "application/yaml"],
    patches: &["application/json-patch+json", "application/merge-patch+json", "application/apply-patch+yaml"],
    watches: false,
};

/// Adds all paths of the built-in kinds of a group and version.
pub(super) fn add(registry: &Registry, group: &str, version: &str, schemas: &mut Schemas<'_>, paths: &mut Encoded) {
    let mut builder = PathBuilder::new(schemas, group, version, &BUILTIN);
    let id = format!("get{}APIResources", names::operation_part(group, version));
    let get = Operation {
        of: None,
        consumes: FORMS,
        response_schema: builder.schemas.refer(&format!("{META}.APIResourceList")),
        ..builder.operation("get", &GroupVersionKind::default(), "get available resources".to_owned(), id)
    };
    builder.put("/".to_owned(), get);
    for kind in registry.iter().filter(|kind| kind.group == group && kind.version == version) {
        builder.kind(kind);
    }
    builder.finish(paths);
}

/// Adds the paths of a custom resource.
pub(super) fn add_custom(kind: &Kind, schemas: &mut Schemas<'_>, paths: &mut Encoded) {
    let mut builder = PathBuilder::new(schemas, &kind.group, &kind.version, &CUSTOM);
    builder.kind(kind);
    builder.finish(paths);
}

struct PathBuilder<'a, 'b> {
    schemas: &'a mut Schemas<'b>,
    group: &'a str,
    version: &'a str,
    forms: &'static MediaTypes,
    paths: BTreeMap<String, Vec<Operation>>,
    queries: Queries,
}

/// Parameters that many operations have.
struct Queries {
    pretty: Vec<Value>,
    lists: Vec<Value>,
    writes: Vec<Value>,
    patches: Vec<Value>,
    deletes: Vec<Value>,
}

/// A resource or one of its subresources.
struct ResourcePath<'k> {
    kind: &'k Kind,
    /// The path of an object, to which the subresource's name is appended.
    path: String,
    /// The part of operation IDs that marks a namespaced resource.
    scoped: &'static str,
    /// Empty for the objects themselves.
    subresource: &'k str,
    /// The kind of requests and responses at this path, and its schema.
    of: GroupVersionKind,
    own: Value,
}

// === impl PathBuilder ===

impl<'a, 'b> PathBuilder<'a, 'b> {
    fn new(schemas: &'a mut Schemas<'b>, group: &'a str, version: &'a str, forms: &'static MediaTypes) -> Self {
        let of = |name: &str| options(schemas, &format!("{META}.{name}"));
        let pretty = "If 'true', then the output is pretty printed. Defaults to 'false' unless the user-agent indicates a browser or command-line HTTP tool (curl and wget).";
        let queries = Queries {
            pretty: vec![operation::parameter(schemas.dialect(), "query", "pretty", "string", Some(pretty.to_owned()))],
            lists: of("ListOptions"),
            writes: of("CreateOptions"),
            patches: of("PatchOptions"),
            deletes: of("DeleteOptions"),
        };
        Self { schemas, group, version, forms, paths: BTreeMap::new(), queries }
    }

    /// A read operation, which callers modify as needed.
    fn operation(&self, method: &'static str, of: &GroupVersionKind, text: String, id: String) -> Operation {
        Operation {
            method,
            tag: names::tag(self.group, self.version),
            text,
            id,
            action: method,
            of: Some(of.clone()),
            parameters: Vec::new(),
            body: None,
            consumes: self.forms.consumes,
            response_schema: Value::Null,
            produces: self.forms.produces,
            codes: OK,
        }
    }

    /// Adds an operation to a path of the group and version.
    fn put(&mut self, path: String, operation: Operation) {
        self.paths.entry(path).or_default().push(operation);
    }

    fn finish(self, paths: &mut Encoded) {
        let root = gvk::path(self.group, self.version);
        for (path, operations) in self.paths {
            paths.put(format!("{root}{path}"), &operation::path(self.schemas.dialect(), operations));
        }
    }

    /// The path parameters: the name of an object of this kind, and its namespace.
    fn path_parameters(&self, namespaced: bool, named: Option<&str>) -> Vec<Value> {
        let parameter =
            |name, text: String| operation::parameter(self.schemas.dialect(), "path", name, "string", Some(text));
        let name = named.map(|kind| parameter("name", format!("name of the {kind}")));
        let scope = "object name and auth scope, such as for teams and projects";
        name.into_iter().chain(namespaced.then(|| parameter("namespace", scope.to_owned()))).collect()
    }

    /// The path parameters, `pretty`, and the query parameters.
    fn with(&self, path_parameters: &[Value], query: &[Value]) -> Vec<Value> {
        [path_parameters, self.queries.pretty.as_slice(), query].concat()
    }

    fn kind(&mut self, kind: &Kind) {
        let (scope, scoped) = if kind.namespaced { ("/namespaces/{namespace}", "Namespaced") } else { ("", "") };
        let collection = format!("{scope}/{}", kind.plural);
        let own = self.schemas.refer(&names_of(kind).0);
        let path = format!("{collection}/{{name}}");
        let resource = ResourcePath { kind, path, scoped, subresource: "", of: kind.gvk(), own };
        self.lists(&resource, &collection);
        self.writes(&resource, &collection);
        self.object(&resource, &kind.verbs);
        for subresource in &kind.subresources {
            self.subresource(kind, subresource, &resource.path, scoped);
        }
    }

    /// The list operations and the deprecated watch paths.
    fn lists(&mut self, resource: &ResourcePath<'_>, collection: &str) {
        let ResourcePath { kind, path, scoped, of, .. } = resource;
        let (name, part) = (&kind.kind, names::operation_part(self.group, self.version));
        // The collection paths, with their parts of the operation IDs.
        let mut places = vec![(collection.to_owned(), *scoped, "", self.path_parameters(kind.namespaced, None))];
        if kind.namespaced {
            places.push((format!("/{}", kind.plural), "", "ForAllNamespaces", Vec::new()));
        }
        let is_watched = kind.has_verb("watch");
        if kind.has_verb("list") {
            let list = self.schemas.refer(&names_of(kind).1);
            let verbs = if is_watched { "list or watch" } else { "list" };
            for (path, scoped, end, path_parameters) in &places {
                let text = format!("{verbs} objects of kind {name}");
                let get = Operation {
                    action: "list",
                    parameters: self.with(path_parameters, &self.queries.lists),
                    response_schema: list.clone(),
                    produces: self.forms.lists,
                    ..self.operation("get", of, text, format!("list{part}{scoped}{name}{end}"))
                };
                self.put(path.clone(), get);
            }
        }
        if is_watched && self.forms.watches {
            let event = self.schemas.refer(&format!("{META}.WatchEvent"));
            let watch =
                |builder: &mut Self, path: &str, action, path_parameters: &[Value], text: String, id: String| {
                    let get = Operation {
                        action,
                        parameters: builder.with(path_parameters, &builder.queries.lists),
                        response_schema: event.clone(),
                        produces: builder.forms.lists,
                        ..builder.operation("get", of, text, id)
                    };
                    builder.put(format!("/watch{path}"), get);
                };
            for (path, scoped, end, path_parameters) in &places {
                let text = format!("watch individual changes to a list of {name}. {DEPRECATED}.");
                watch(self, path, "watchlist", path_parameters, text, format!("watch{part}{scoped}{name}List{end}"));
            }
            let path_parameters = self.path_parameters(kind.namespaced, Some(name));
            let text = format!(
                "watch changes to an object of kind {name}. {DEPRECATED}, filtered to a single item with the 'fieldSelector' parameter."
            );
            watch(self, path, "watch", &path_parameters, text, format!("watch{part}{scoped}{name}"));
        }
    }

    /// The create and delete operations.
    fn writes(&mut self, resource: &ResourcePath<'_>, collection: &str) {
        let ResourcePath { kind, path, scoped, of, own, .. } = resource;
        let (name, part) = (&kind.kind, names::operation_part(self.group, self.version));
        let path_parameters = self.path_parameters(kind.namespaced, None);
        if kind.has_verb("create") {
            let post = Operation {
                parameters: self.with(&path_parameters, &self.queries.writes),
                body: Some(own.clone()),
                response_schema: own.clone(),
                codes: CREATED,
                ..self.operation(
                    "post",
                    of,
                    format!("create {}", names::one(name)),
                    format!("create{part}{scoped}{name}"),
                )
            };
            self.put(collection.to_owned(), post);
        }
        if kind.has_verb("deletecollection") {
            let of_watches = |one: &Value| one["name"] == "watch" || one["name"] == "allowWatchBookmarks";
            let lists = self.queries.lists.iter().filter(|one| !of_watches(one));
            let query: Vec<Value> = self.queries.deletes.iter().chain(lists).cloned().collect();
            let delete = Operation {
                action: "deletecollection",
                parameters: self.with(&path_parameters, &query),
                body: Some(self.schemas.refer(DELETES)),
                response_schema: self.schemas.refer(STATUS),
                ..self.operation(
                    "delete",
                    of,
                    format!("delete collection of {name}"),
                    format!("delete{part}Collection{scoped}{name}"),
                )
            };
            self.put(collection.to_owned(), delete);
        }
        if kind.has_verb("delete") {
            let delete = Operation {
                parameters: self.with(&self.path_parameters(kind.namespaced, Some(name)), &self.queries.deletes),
                body: Some(self.schemas.refer(DELETES)),
                response_schema: if kind.rules.returns_deleted { own.clone() } else { self.schemas.refer(STATUS) },
                codes: DELETED,
                ..self.operation(
                    "delete",
                    of,
                    format!("delete {}", names::one(name)),
                    format!("delete{part}{scoped}{name}"),
                )
            };
            self.put(path.clone(), delete);
        }
    }

    /// The read and update operations of an object or subresource.
    fn object(&mut self, resource: &ResourcePath<'_>, verbs: &[String]) {
        let ResourcePath { kind, path, scoped, subresource, of, own } = resource;
        let has = |verb: &str| verbs.iter().any(|known| known == verb);
        let what = if subresource.is_empty() { String::new() } else { format!("{subresource} of ") };
        let part = names::operation_part(self.group, self.version);
        let end = format!("{part}{scoped}{}{}", kind.kind, names::subresource_part(subresource));
        let text = |verb: &str| format!("{verb} {what}the specified {}", kind.kind);
        let path = if subresource.is_empty() { path.clone() } else { format!("{path}/{subresource}") };
        let path_parameters = self.path_parameters(kind.namespaced, Some(&of.kind));
        if has("get") {
            let get = Operation {
                parameters: self.with(&path_parameters, &[]),
                response_schema: own.clone(),
                ..self.operation("get", of, text("read"), format!("read{end}"))
            };
            self.put(path.clone(), get);
        }
        if has("update") {
            let put = Operation {
                parameters: self.with(&path_parameters, &self.queries.writes),
                body: Some(own.clone()),
                response_schema: own.clone(),
                codes: PUT,
                ..self.operation("put", of, text("replace"), format!("replace{end}"))
            };
            self.put(path.clone(), put);
        }
        if has("patch") {
            let patch = Operation {
                parameters: self.with(&path_parameters, &self.queries.patches),
                body: Some(self.schemas.refer(&format!("{META}.Patch"))),
                consumes: self.forms.patches,
                response_schema: own.clone(),
                codes: PUT,
                ..self.operation("patch", of, text("partially update"), format!("patch{end}"))
            };
            self.put(path.clone(), patch);
        }
        if has("create") && !subresource.is_empty() {
            let text = format!("create {subresource} of {}", names::one(&kind.kind));
            let post = Operation {
                parameters: self.with(&path_parameters, &self.queries.writes),
                body: Some(own.clone()),
                response_schema: own.clone(),
                codes: CREATED,
                ..self.operation("post", of, text, format!("create{end}"))
            };
            self.put(path, post);
        }
    }

    fn subresource(&mut self, kind: &Kind, sub: &Subresource, path: &str, scoped: &'static str) {
        let of = kind.gvk_at(&sub.name);
        // Options are not objects; they are the query parameters of a connect request.
        if of.kind.ends_with("Options") {
            return self.connections(kind, sub, &of, &format!("{path}/{}", sub.name), scoped);
        }
        if sub.name == "log" {
            let part = names::operation_part(self.group, self.version);
            let text = format!("read log of the specified {}", kind.kind);
            let query = options(self.schemas, "io.k8s.api.core.v1.PodLogOptions");
            let get = Operation {
                parameters: self.with(&self.path_parameters(kind.namespaced, Some(&kind.kind)), &query),
                response_schema: json!({"type": "string"}),
                produces: &["text/plain", JSON, "application/yaml", "application/vnd.kubernetes.protobuf"],
                ..self.operation("get", &of, text, format!("read{part}{scoped}{}Log", kind.kind))
            };
            return self.put(format!("{path}/log"), get);
        }
        let type_name = if of == kind.gvk() {
            names_of(kind).0
        } else {
            let package = if of.group.is_empty() { "core" } else { of.group.split('.').next().unwrap_or_default() };
            format!("io.k8s.api.{package}.{}.{}", of.version, of.kind)
        };
        let own = self.schemas.refer(&type_name);
        let resource = ResourcePath { kind, path: path.to_owned(), scoped, subresource: &sub.name, of, own };
        self.object(&resource, &sub.verbs);
    }

    /// The connect operations. A proxy accepts any method and any subpath.
    fn connections(&mut self, kind: &Kind, sub: &Subresource, of: &GroupVersionKind, path: &str, scoped: &str) {
        const METHODS: &[&str] = &["get", "post", "put", "delete", "options", "head", "patch"];
        let is_proxy = sub.name == "proxy";
        let methods = if is_proxy { METHODS } else { &METHODS[..2] };
        let part = names::operation_part(self.group, self.version);
        let end = format!("{scoped}{}{}", kind.kind, names::subresource_part(&sub.name));
        let mut parameters = self.path_parameters(kind.namespaced, Some(&of.kind));
        parameters.extend(options(self.schemas, &format!("io.k8s.api.core.v1.{}", of.kind)));
        let mut places = vec![(path.to_owned(), "", parameters.clone())];
        if is_proxy {
            let text = Some("path to the resource".to_owned());
            parameters.push(operation::parameter(self.schemas.dialect(), "path", "path", "string", text));
            places.push((format!("{path}/{{path}}"), "WithPath", parameters));
        }
        for (path, with, parameters) in places {
            for &method in methods {
                let text = format!("connect {} requests to {} of {}", method.to_uppercase(), sub.name, kind.kind);
                let id = format!("connect{part}{}{end}{with}", names::subresource_part(method));
                let connect = Operation {
                    action: "connect",
                    parameters: parameters.clone(),
                    response_schema: json!({"type": "string"}),
                    produces: ANY,
                    ..self.operation(method, of, text, id)
                };
                self.put(path.clone(), connect);
            }
        }
    }
}

/// A type's fields as query parameters. Fields that are not simple values are skipped.
fn options(schemas: &Schemas<'_>, ty: &str) -> Vec<Value> {
    let (schema, dialect) = (schemas.schema(), schemas.dialect());
    let Some(Shape::Object(object)) = schema.find(ty).map(|id| schema.shape(id)) else { return Vec::new() };
    let fields = object.fields.iter().filter(|field| !matches!(&*field.name, "kind" | "apiVersion"));
    let parameter = |name: &str, id| {
        // Omit descriptions in v2, where they are unused and would be repeated in every operation.
        let text = (dialect == Dialect::V3).then(|| describe(ty, Some(name)).or_else(|| describe(DELETES, Some(name))));
        Some(operation::parameter(dialect, "query", name, simple(schema, id)?, text.flatten()))
    };
    fields.filter_map(|field| parameter(&field.name, field.ty)).collect()
}

/// A value's type as a query parameter. A list is passed by repeating the parameter.
fn simple(schema: &Schema, id: TypeId) -> Option<&'static str> {
    match schema.shape(id) {
        Shape::String => Some("string"),
        Shape::Bool => Some("boolean"),
        Shape::Int32 | Shape::Int64 => Some("integer"),
        Shape::List { of, .. } => simple(schema, *of),
        _ => None,
    }
}
