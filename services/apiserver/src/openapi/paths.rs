//! Builds the OpenAPI paths and operations of resources.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use trireme_kinds::{Kind, Registry, Subresource};
use trireme_machinery::gvk::{self, GroupVersionKind};
use trireme_machinery::schema::{Schema, Shape, TypeId};

use super::encoded::EncodedMap;
use super::operation::{self, MEDIA_TYPES, OK, Operation};
use super::schemas::{Dialect, META, STATUS, Schemas, type_names};
use super::{JSON, names};
use crate::describe::describe;

const CREATE_CODES: &[(&str, &str)] = &[("200", "OK"), ("201", "Created"), ("202", "Accepted")];
const UPDATE_CODES: &[(&str, &str)] = &[("200", "OK"), ("201", "Created")];
const DELETE_CODES: &[(&str, &str)] = &[("200", "OK"), ("202", "Accepted")];
const ANY_MEDIA_TYPE: &[&str] = &["*/*"];
/// The body of a delete. Its descriptions also suit the fields of other options.
const DELETE_OPTIONS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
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
    has_watch_paths: bool,
}

const BUILTIN: MediaTypes = MediaTypes {
    consumes: ANY_MEDIA_TYPE,
    produces: MEDIA_TYPES,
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
    has_watch_paths: true,
};
const CUSTOM: MediaTypes = MediaTypes {
    consumes: &[JSON, "application/yaml"],
    produces: &[JSON, "application/yaml"],
    lists: &[JSON, "application/yaml"],
    patches: &["application/json-patch+json", "application/merge-patch+json", "application/apply-patch+yaml"],
    has_watch_paths: false,
};

/// Adds all paths of the built-in kinds of a group and version.
pub(super) fn add(registry: &Registry, group: &str, version: &str, schemas: &mut Schemas<'_>, paths: &mut EncodedMap) {
    let mut builder = PathBuilder::new(schemas, group, version, &BUILTIN);
    let id = format!("get{}APIResources", names::operation_id_group_version(group, version));
    let get = Operation {
        gvk: None,
        consumes: MEDIA_TYPES,
        response_schema: builder.schemas.add_reference(&format!("{META}.APIResourceList")),
        ..builder.operation("get", &GroupVersionKind::default(), "get available resources".to_owned(), id)
    };
    builder.put("/".to_owned(), get);
    for kind in registry.iter().filter(|kind| kind.group == group && kind.version == version) {
        builder.kind(kind);
    }
    builder.finish(paths);
}

/// Adds the paths of a custom resource.
pub(super) fn add_custom(kind: &Kind, schemas: &mut Schemas<'_>, paths: &mut EncodedMap) {
    let mut builder = PathBuilder::new(schemas, &kind.group, &kind.version, &CUSTOM);
    builder.kind(kind);
    builder.finish(paths);
}

struct PathBuilder<'a, 'b> {
    schemas: &'a mut Schemas<'b>,
    group: &'a str,
    version: &'a str,
    media_types: &'static MediaTypes,
    paths: BTreeMap<String, Vec<Operation>>,
    queries: QueryParameters,
}

/// Parameters that many operations have.
struct QueryParameters {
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
    gvk: GroupVersionKind,
    schema: Value,
}

// === impl PathBuilder ===

impl<'a, 'b> PathBuilder<'a, 'b> {
    fn new(schemas: &'a mut Schemas<'b>, group: &'a str, version: &'a str, media_types: &'static MediaTypes) -> Self {
        let parameters_of = |name: &str| query_parameters(schemas, &format!("{META}.{name}"));
        let pretty = "If 'true', then the output is pretty printed. Defaults to 'false' unless the user-agent indicates a browser or command-line HTTP tool (curl and wget).";
        let queries = QueryParameters {
            pretty: vec![operation::parameter(schemas.dialect(), "query", "pretty", "string", Some(pretty.to_owned()))],
            lists: parameters_of("ListOptions"),
            writes: parameters_of("CreateOptions"),
            patches: parameters_of("PatchOptions"),
            deletes: parameters_of("DeleteOptions"),
        };
        Self { schemas, group, version, media_types, paths: BTreeMap::new(), queries }
    }

    /// A read operation, which callers modify as needed.
    fn operation(&self, method: &'static str, gvk: &GroupVersionKind, description: String, id: String) -> Operation {
        Operation {
            method,
            tag: names::tag(self.group, self.version),
            description,
            id,
            action: method,
            gvk: Some(gvk.clone()),
            parameters: Vec::new(),
            body: None,
            consumes: self.media_types.consumes,
            response_schema: Value::Null,
            produces: self.media_types.produces,
            codes: OK,
        }
    }

    /// Adds an operation to a path of the group and version.
    fn put(&mut self, path: String, operation: Operation) {
        self.paths.entry(path).or_default().push(operation);
    }

    fn finish(self, paths: &mut EncodedMap) {
        let root = gvk::path(self.group, self.version);
        for (path, operations) in self.paths {
            paths.put(format!("{root}{path}"), &operation::path(self.schemas.dialect(), operations));
        }
    }

    /// The path parameters: the name of an object of this kind, and its namespace.
    fn path_parameters(&self, namespaced: bool, kind_name: Option<&str>) -> Vec<Value> {
        let parameter = |name, description: String| {
            operation::parameter(self.schemas.dialect(), "path", name, "string", Some(description))
        };
        let name = kind_name.map(|kind| parameter("name", format!("name of the {kind}")));
        let scope = "object name and auth scope, such as for teams and projects";
        name.into_iter().chain(namespaced.then(|| parameter("namespace", scope.to_owned()))).collect()
    }

    /// The path parameters, `pretty`, and the query parameters.
    fn parameters(&self, path_parameters: &[Value], query: &[Value]) -> Vec<Value> {
        [path_parameters, self.queries.pretty.as_slice(), query].concat()
    }

    fn kind(&mut self, kind: &Kind) {
        let (scope, scoped) = if kind.namespaced { ("/namespaces/{namespace}", "Namespaced") } else { ("", "") };
        let collection = format!("{scope}/{}", kind.plural);
        let schema = self.schemas.add_reference(&type_names(kind).0);
        let path = format!("{collection}/{{name}}");
        let resource = ResourcePath { kind, path, scoped, subresource: "", gvk: kind.gvk(), schema };
        self.add_lists(&resource, &collection);
        self.add_writes(&resource, &collection);
        self.add_object_operations(&resource, &kind.verbs);
        for subresource in &kind.subresources {
            self.add_subresource(kind, subresource, &resource.path, scoped);
        }
    }

    /// The list operations and the deprecated watch paths.
    fn add_lists(&mut self, resource: &ResourcePath<'_>, collection: &str) {
        let ResourcePath { kind, path, scoped, gvk, .. } = resource;
        let (name, group_version) = (&kind.kind, names::operation_id_group_version(self.group, self.version));
        // The collection paths, with their parts of the operation IDs.
        let mut routes = vec![(collection.to_owned(), *scoped, "", self.path_parameters(kind.namespaced, None))];
        if kind.namespaced {
            routes.push((format!("/{}", kind.plural), "", "ForAllNamespaces", Vec::new()));
        }
        let is_watchable = kind.has_verb("watch");
        if kind.has_verb("list") {
            let list = self.schemas.add_reference(&type_names(kind).1);
            let verbs = if is_watchable { "list or watch" } else { "list" };
            for (path, scoped, suffix, path_parameters) in &routes {
                let description = format!("{verbs} objects of kind {name}");
                let get = Operation {
                    action: "list",
                    parameters: self.parameters(path_parameters, &self.queries.lists),
                    response_schema: list.clone(),
                    produces: self.media_types.lists,
                    ..self.operation("get", gvk, description, format!("list{group_version}{scoped}{name}{suffix}"))
                };
                self.put(path.clone(), get);
            }
        }
        if is_watchable && self.media_types.has_watch_paths {
            let event = self.schemas.add_reference(&format!("{META}.WatchEvent"));
            let watch =
                |builder: &mut Self, path: &str, action, path_parameters: &[Value], description: String, id: String| {
                    let get = Operation {
                        action,
                        parameters: builder.parameters(path_parameters, &builder.queries.lists),
                        response_schema: event.clone(),
                        produces: builder.media_types.lists,
                        ..builder.operation("get", gvk, description, id)
                    };
                    builder.put(format!("/watch{path}"), get);
                };
            for (path, scoped, suffix, path_parameters) in &routes {
                let description = format!("watch individual changes to a list of {name}. {DEPRECATED}.");
                watch(
                    self,
                    path,
                    "watchlist",
                    path_parameters,
                    description,
                    format!("watch{group_version}{scoped}{name}List{suffix}"),
                );
            }
            let path_parameters = self.path_parameters(kind.namespaced, Some(name));
            let description = format!(
                "watch changes to an object of kind {name}. {DEPRECATED}, filtered to a single item with the 'fieldSelector' parameter."
            );
            watch(self, path, "watch", &path_parameters, description, format!("watch{group_version}{scoped}{name}"));
        }
    }

    /// The create and delete operations.
    fn add_writes(&mut self, resource: &ResourcePath<'_>, collection: &str) {
        let ResourcePath { kind, path, scoped, gvk, schema, .. } = resource;
        let (name, group_version) = (&kind.kind, names::operation_id_group_version(self.group, self.version));
        let path_parameters = self.path_parameters(kind.namespaced, None);
        if kind.has_verb("create") {
            let post = Operation {
                parameters: self.parameters(&path_parameters, &self.queries.writes),
                body: Some(schema.clone()),
                response_schema: schema.clone(),
                codes: CREATE_CODES,
                ..self.operation(
                    "post",
                    gvk,
                    format!("create {}", names::with_article(name)),
                    format!("create{group_version}{scoped}{name}"),
                )
            };
            self.put(collection.to_owned(), post);
        }
        if kind.has_verb("deletecollection") {
            let is_watch_only =
                |parameter: &Value| parameter["name"] == "watch" || parameter["name"] == "allowWatchBookmarks";
            let lists = self.queries.lists.iter().filter(|parameter| !is_watch_only(parameter));
            let query: Vec<Value> = self.queries.deletes.iter().chain(lists).cloned().collect();
            let delete = Operation {
                action: "deletecollection",
                parameters: self.parameters(&path_parameters, &query),
                body: Some(self.schemas.add_reference(DELETE_OPTIONS)),
                response_schema: self.schemas.add_reference(STATUS),
                ..self.operation(
                    "delete",
                    gvk,
                    format!("delete collection of {name}"),
                    format!("delete{group_version}Collection{scoped}{name}"),
                )
            };
            self.put(collection.to_owned(), delete);
        }
        if kind.has_verb("delete") {
            let delete = Operation {
                parameters: self.parameters(&self.path_parameters(kind.namespaced, Some(name)), &self.queries.deletes),
                body: Some(self.schemas.add_reference(DELETE_OPTIONS)),
                response_schema: if kind.rules.returns_deleted {
                    schema.clone()
                } else {
                    self.schemas.add_reference(STATUS)
                },
                codes: DELETE_CODES,
                ..self.operation(
                    "delete",
                    gvk,
                    format!("delete {}", names::with_article(name)),
                    format!("delete{group_version}{scoped}{name}"),
                )
            };
            self.put(path.clone(), delete);
        }
    }

    /// The read and update operations of an object or subresource.
    fn add_object_operations(&mut self, resource: &ResourcePath<'_>, verbs: &[String]) {
        let ResourcePath { kind, path, scoped, subresource, gvk, schema } = resource;
        let has = |verb: &str| verbs.iter().any(|supported| supported == verb);
        let prefix = if subresource.is_empty() { String::new() } else { format!("{subresource} of ") };
        let group_version = names::operation_id_group_version(self.group, self.version);
        let suffix = format!("{group_version}{scoped}{}{}", kind.kind, names::operation_id_suffix(subresource));
        let description = |verb: &str| format!("{verb} {prefix}the specified {}", kind.kind);
        let path = if subresource.is_empty() { path.clone() } else { format!("{path}/{subresource}") };
        let path_parameters = self.path_parameters(kind.namespaced, Some(&gvk.kind));
        if has("get") {
            let get = Operation {
                parameters: self.parameters(&path_parameters, &[]),
                response_schema: schema.clone(),
                ..self.operation("get", gvk, description("read"), format!("read{suffix}"))
            };
            self.put(path.clone(), get);
        }
        if has("update") {
            let put = Operation {
                parameters: self.parameters(&path_parameters, &self.queries.writes),
                body: Some(schema.clone()),
                response_schema: schema.clone(),
                codes: UPDATE_CODES,
                ..self.operation("put", gvk, description("replace"), format!("replace{suffix}"))
            };
            self.put(path.clone(), put);
        }
        if has("patch") {
            let patch = Operation {
                parameters: self.parameters(&path_parameters, &self.queries.patches),
                body: Some(self.schemas.add_reference(&format!("{META}.Patch"))),
                consumes: self.media_types.patches,
                response_schema: schema.clone(),
                codes: UPDATE_CODES,
                ..self.operation("patch", gvk, description("partially update"), format!("patch{suffix}"))
            };
            self.put(path.clone(), patch);
        }
        if has("create") && !subresource.is_empty() {
            let description = format!("create {subresource} of {}", names::with_article(&kind.kind));
            let post = Operation {
                parameters: self.parameters(&path_parameters, &self.queries.writes),
                body: Some(schema.clone()),
                response_schema: schema.clone(),
                codes: CREATE_CODES,
                ..self.operation("post", gvk, description, format!("create{suffix}"))
            };
            self.put(path, post);
        }
    }

    fn add_subresource(&mut self, kind: &Kind, sub: &Subresource, path: &str, scoped: &'static str) {
        let gvk = kind.gvk_at(&sub.name);
        // Options are not objects; they are the query parameters of a connect request.
        if gvk.kind.ends_with("Options") {
            return self.add_connects(kind, sub, &gvk, &format!("{path}/{}", sub.name), scoped);
        }
        if sub.name == "log" {
            let group_version = names::operation_id_group_version(self.group, self.version);
            let description = format!("read log of the specified {}", kind.kind);
            let query = query_parameters(self.schemas, "io.k8s.api.core.v1.PodLogOptions");
            let get = Operation {
                parameters: self.parameters(&self.path_parameters(kind.namespaced, Some(&kind.kind)), &query),
                response_schema: json!({"type": "string"}),
                produces: &["text/plain", JSON, "application/yaml", "application/vnd.kubernetes.protobuf"],
                ..self.operation("get", &gvk, description, format!("read{group_version}{scoped}{}Log", kind.kind))
            };
            return self.put(format!("{path}/log"), get);
        }
        let type_name = if gvk == kind.gvk() {
            type_names(kind).0
        } else {
            let package = if gvk.group.is_empty() { "core" } else { gvk.group.split('.').next().unwrap_or_default() };
            format!("io.k8s.api.{package}.{}.{}", gvk.version, gvk.kind)
        };
        let schema = self.schemas.add_reference(&type_name);
        let resource = ResourcePath { kind, path: path.to_owned(), scoped, subresource: &sub.name, gvk, schema };
        self.add_object_operations(&resource, &sub.verbs);
    }

    /// The connect operations. A proxy accepts any method and any subpath.
    fn add_connects(&mut self, kind: &Kind, sub: &Subresource, gvk: &GroupVersionKind, path: &str, scoped: &str) {
        const METHODS: &[&str] = &["get", "post", "put", "delete", "options", "head", "patch"];
        let is_proxy = sub.name == "proxy";
        let methods = if is_proxy { METHODS } else { &METHODS[..2] };
        let group_version = names::operation_id_group_version(self.group, self.version);
        let suffix = format!("{scoped}{}{}", kind.kind, names::operation_id_suffix(&sub.name));
        let mut parameters = self.path_parameters(kind.namespaced, Some(&gvk.kind));
        parameters.extend(query_parameters(self.schemas, &format!("io.k8s.api.core.v1.{}", gvk.kind)));
        let mut routes = vec![(path.to_owned(), "", parameters.clone())];
        if is_proxy {
            let description = Some("path to the resource".to_owned());
            parameters.push(operation::parameter(self.schemas.dialect(), "path", "path", "string", description));
            routes.push((format!("{path}/{{path}}"), "WithPath", parameters));
        }
        for (path, path_suffix, parameters) in routes {
            for &method in methods {
                let description =
                    format!("connect {} requests to {} of {}", method.to_uppercase(), sub.name, kind.kind);
                let id = format!("connect{group_version}{}{suffix}{path_suffix}", names::operation_id_suffix(method));
                let connect = Operation {
                    action: "connect",
                    parameters: parameters.clone(),
                    response_schema: json!({"type": "string"}),
                    produces: ANY_MEDIA_TYPE,
                    ..self.operation(method, gvk, description, id)
                };
                self.put(path.clone(), connect);
            }
        }
    }
}

/// A type's fields as query parameters. Fields that are not simple values are skipped.
fn query_parameters(schemas: &Schemas<'_>, ty: &str) -> Vec<Value> {
    let (schema, dialect) = (schemas.schema(), schemas.dialect());
    let Some(Shape::Object(object)) = schema.find(ty).map(|id| schema.shape(id)) else { return Vec::new() };
    let fields = object.fields.iter().filter(|field| !matches!(&*field.name, "kind" | "apiVersion"));
    let parameter = |name: &str, id| {
        // Omit descriptions in v2, where they are unused and would be repeated in every operation.
        let description =
            (dialect == Dialect::V3).then(|| describe(ty, Some(name)).or_else(|| describe(DELETE_OPTIONS, Some(name))));
        Some(operation::parameter(dialect, "query", name, parameter_type(schema, id)?, description.flatten()))
    };
    fields.filter_map(|field| parameter(&field.name, field.ty)).collect()
}

/// A value's type as a query parameter. A list is passed by repeating the parameter.
fn parameter_type(schema: &Schema, id: TypeId) -> Option<&'static str> {
    match schema.shape(id) {
        Shape::String => Some("string"),
        Shape::Bool => Some("boolean"),
        Shape::Int32 | Shape::Int64 => Some("integer"),
        Shape::List { of, .. } => parameter_type(schema, *of),
        _ => None,
    }
}
