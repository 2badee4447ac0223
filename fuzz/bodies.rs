//! The fuzz target bodies. Each must accept arbitrary bytes without panicking or hanging.
//!
//! The `cargo fuzz` binaries call them, and so does an API server test that runs in CI
//! (`services/apiserver/tests/fuzz_smoke.rs`). Add any input that made one fail to `seeds/`.

#![allow(dead_code, reason = "each fuzz target calls only one of them")]

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use futures::executor::block_on;
use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_apiserver::fuzz;
use trireme_cel::{Env, Meter, Type, from_json, limit, to_json};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::codec::{self, Format, protobuf};
use trireme_machinery::gvk::split_api_version;
use trireme_machinery::ownership::{ApplyError, FieldWriter, OneVersion, Set, Version};
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::Status;
use trireme_machinery::{fields, labels, meta, shard};

/// The Pod that patches are applied to.
static POD: LazyLock<Value> = LazyLock::new(|| {
    let (kind, pod) = decode(pods(), include_bytes!("seeds/json/pod"), "application/json").unwrap();
    prepare_for_storage(&kind, pod).unwrap()
});

fn pods() -> Arc<Kind> {
    kind("v1", "Pod").unwrap()
}

fn kind(api_version: &str, name: &str) -> Option<Arc<Kind>> {
    let (group, version) = split_api_version(api_version);
    Registry::builtin().by_kind(group, version, name)
}

/// Decodes a request body as the API server does. Any error must be a client error.
fn decode(kind: Arc<Kind>, body: &[u8], content_type: &str) -> Option<(Arc<Kind>, Value)> {
    match fuzz::decode(&kind, body, content_type) {
        Ok(object) => Some((kind, object)),
        Err(status) => {
            assert!((400..500).contains(&status.code), "{status:?}");
            None
        }
    }
}

/// The object as it would be stored, or the validation error.
fn prepare_for_storage(kind: &Kind, mut object: Value) -> Result<Value, Status> {
    if kind.namespaced && meta::namespace(&object).is_empty() {
        meta::set_namespace(&mut object, "n");
    }
    let context = trireme_kinds::Context::internal(Timestamp::UNIX_EPOCH);
    kind.prepare_create(&mut object, &context);
    let errors = kind.validate_create(&object, &context);
    kind.hooks.warnings(&object, None, &context);
    if !errors.is_empty() {
        return Err(kind.invalid(meta::name(&object), errors));
    }
    kind.normalize_for_storage(&mut object);
    kind.selectable_fields(&object);
    kind.cells(&object, Timestamp::UNIX_EPOCH);
    Ok(object)
}

fn create(kind: Option<Arc<Kind>>, body: &[u8], content_type: &str) {
    let Some((kind, object)) = decode(kind.unwrap_or_else(pods), body, content_type) else { return };
    let Ok(object) = prepare_for_storage(&kind, object) else { return };
    if kind.kind == "CustomResourceDefinition" {
        let mut established = object.clone();
        established["status"]["acceptedNames"] = object["spec"]["names"].clone();
        trireme_machinery::conditions::set(&mut established, "Established", true, "", "", "");
        let _ = trireme_kinds::custom::define(&established);
    }
    // Every stored object must be decodable.
    let read = kind.decode(object.clone(), Strictness::Report);
    assert_eq!(read.map(|(_, unknown)| unknown), Ok(Vec::new()), "{object}");
}

fn create_from_text(format: Format, body: &[u8], content_type: &str) {
    let value = codec::parse(format, body).map(|parsed| parsed.value).unwrap_or_default();
    create(kind(meta::api_version(&value), meta::kind(&value)), body, content_type);
}

/// A JSON request body.
pub(crate) fn json(data: &[u8]) {
    create_from_text(Format::Json, data, "application/json");
}

/// A YAML request body.
pub(crate) fn yaml(data: &[u8]) {
    create_from_text(Format::Yaml, data, "application/yaml");
}

/// A protobuf request body.
pub(crate) fn protobuf(data: &[u8]) {
    let kind = protobuf::decode_envelope(data).ok().and_then(|unknown| kind(&unknown.api_version, &unknown.kind));
    create(kind, data, "application/vnd.kubernetes.protobuf");
}

fn patch(data: &[u8], content_type: &str) {
    let kind = pods();
    let Ok(mut new) = fuzz::patch(&kind, data, content_type, &POD) else { return };
    let context = trireme_kinds::Context::internal(Timestamp::UNIX_EPOCH);
    kind.prepare_update(&mut new, &POD, &context);
    kind.validate_update(&new, &POD, &context);
}

/// A JSON patch.
pub(crate) fn json_patch(data: &[u8]) {
    patch(data, "application/json-patch+json");
}

/// A merge patch.
pub(crate) fn merge_patch(data: &[u8]) {
    patch(data, "application/merge-patch+json");
}

/// A strategic merge patch.
pub(crate) fn strategic_patch(data: &[u8]) {
    patch(data, "application/strategic-merge-patch+json");
}

fn author(manager: &str) -> FieldWriter<'_> {
    static VERSION: LazyLock<Version> = LazyLock::new(|| {
        let (schema, ty) = (pods().schema.clone(), pods().ty);
        Version { api_version: "v1".to_owned(), schema, ty, is_mutable: true, ignored: Set::default() }
    });
    FieldWriter { version: &VERSION, manager, subresource: "", now: Timestamp::UNIX_EPOCH }
}

fn apply_config(live: &Value, config: &Value, force: bool) -> Result<Value, ApplyError> {
    block_on(author("fuzz").apply(&OneVersion, live, config, force))
}

/// A configuration for server-side apply.
pub(crate) fn apply(data: &[u8]) {
    let Ok(parsed) = codec::parse(Format::Yaml, data) else { return };
    let applied = apply_config(&POD, &parsed.value, true);
    // Apply is idempotent.
    if let Ok(applied) = applied {
        let reapplied = apply_config(&applied, &parsed.value, false);
        assert_eq!(reapplied.as_ref(), Ok(&applied));
    }
}

/// A field manager's set of fields, as in `managedFields`.
pub(crate) fn field_paths(data: &[u8]) {
    let Ok(parsed) = codec::parse(Format::Json, data) else { return };
    let manager = |name: &str, operation: &str| {
        json!({
            "manager": name, "operation": operation, "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": parsed.value,
        })
    };
    let mut old = POD.clone();
    meta::set_uid(&mut old, "u");
    meta::set_managed_fields(&mut old, vec![manager("other", "Update"), manager("fuzz", "Apply")]);
    let mut new = old.clone();
    new["spec"]["containers"][0]["image"] = json!("new");
    block_on(author("third").update(&OneVersion, &old, &mut new));
    let config = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "labels": {"a": "c"}}});
    let _ = apply_config(&new, &config, false);
}

/// Label, field and shard selectors. A printed selector must parse to the same value.
pub(crate) fn selectors(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(selector) = labels::Selector::parse(&text) {
        assert_eq!(labels::Selector::parse(&selector.to_string()), Ok(selector));
    }
    if let Ok(selector) = fields::Selector::parse(&text) {
        // Terms are sorted as they were written, and `==` is printed as `=`: their order may change, as it does
        // upstream.
        let terms = |selector: fields::Selector| selector.requirements().iter().cloned().collect::<HashSet<_>>();
        assert_eq!(fields::Selector::parse(&selector.to_string()).map(terms), Ok(terms(selector)));
    }
    let _ = text.parse::<shard::Selector>();
}

/// A CEL expression, as in an admission policy. The cost budget bounds its evaluation.
pub(crate) fn cel(data: &[u8]) {
    const BUDGET: u64 = limit::CALL / 100;
    let env = Env::kubernetes().variable("object", Type::Dyn).bindings();
    let Ok(expression) = env.compile(&String::from_utf8_lossy(data)) else { return };
    let _ = expression.cost(&());
    if let Ok(value) = expression.program().evaluate(&[("object", from_json(&POD))], &mut Meter::new(BUDGET)) {
        let _ = to_json(&value);
    }
}
