//! Decodes every field of every served kind from protobuf.

use serde_json::Value;
use trireme_kinds::Registry;
use trireme_machinery::codec::protobuf;
use trireme_machinery::schema::decode::Strictness;

#[test]
#[ignore = "needs TRIREME_GOLDEN"]
fn recorded_protobuf_matches_recorded_json() {
    let golden = trireme_testkit::golden().expect("TRIREME_GOLDEN is not set");
    let entries = std::fs::read_dir(golden.join("protobuf")).unwrap();
    let (mut checked, mut mismatches) = (0, Vec::new());
    for path in entries.map(|entry| entry.unwrap().path()).filter(|path| path.extension().is_some_and(|e| e == "pb")) {
        let message = std::fs::read(&path).unwrap();
        let unknown = protobuf::decode_envelope(&message).unwrap();
        let (group, version) = trireme_machinery::gvk::split_api_version(&unknown.api_version);
        let Some(kind) = Registry::builtin().by_kind(group, version, &unknown.kind) else { continue };
        let decoded = protobuf::decode(&kind.schema, kind.ty, unknown.raw).unwrap();
        let recorded: Value = serde_json::from_slice(&std::fs::read(path.with_extension("json")).unwrap()).unwrap();
        let normalize = |value: Value| {
            let mut value = kind.decode(value, Strictness::Ignore).unwrap().0;
            value.as_object_mut().unwrap().retain(|key, _| !matches!(key.as_str(), "kind" | "apiVersion"));
            value
        };
        checked += 1;
        let (actual, expected) = (normalize(decoded), normalize(recorded));
        if actual != expected {
            let keys: Vec<&String> =
                expected.as_object().unwrap().keys().filter(|key| actual.get(*key) != expected.get(*key)).collect();
            mismatches.push(format!("{}: {keys:?}", unknown.kind));
        }
    }
    assert!(mismatches.is_empty() && checked > 50, "{checked} checked, mismatches: {mismatches:#?}");
}
