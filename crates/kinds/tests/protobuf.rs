//! Checks the protobuf encoding of JSON objects against Kubernetes' `.proto` files and the protobuf wire format.
//!
//! The JSON has its fields in alphabetical or arbitrary order. Fields that Go holds by value appear in the message even
//! if unset, as in upstream's generated code.

use serde_json::{Deserializer, json};
use trireme_kinds::Registry;
use trireme_machinery::codec::protobuf::{Writer, decode};

fn encode(type_name: &str, json: &str) -> Vec<u8> {
    let schema = Registry::builtin().schema();
    let mut writer = Writer::default();
    writer.message(schema, schema.find(type_name).unwrap(), &mut Deserializer::from_str(json));
    writer.finish()
}

/// Groups of seven bits, least significant first. All but the last have the eighth bit set.
fn varint(value: u64) -> Vec<u8> {
    if value < 128 { vec![value as u8] } else { [vec![(value % 128 + 128) as u8], varint(value / 128)].concat() }
}

/// A field that holds a number.
fn number(field: u64, value: i64) -> Vec<u8> {
    [varint(field * 8), varint(value as u64)].concat()
}

/// A field that holds text or bytes.
fn text(field: u64, content: impl AsRef<[u8]>) -> Vec<u8> {
    let content = content.as_ref();
    [&varint(field * 8 + 2)[..], &varint(content.len() as u64), content].concat()
}

/// A field that holds a message of these fields.
fn message<const N: usize>(field: u64, fields: [Vec<u8>; N]) -> Vec<u8> {
    text(field, fields.concat())
}

/// `metadata`, with the `creationTimestamp` and the fields that follow it.
fn metadata<const N: usize>(name: &str, created: Vec<u8>, extra_fields: [Vec<u8>; N]) -> Vec<u8> {
    let texts = [text(1, name), text(2, ""), text(3, ""), text(4, ""), text(5, ""), text(6, "")];
    message(1, [texts.concat(), number(7, 0), text(8, created), extra_fields.concat()])
}

#[test]
fn times_bytes_maps_and_raw_json() {
    let json = r#"{
        "type": "Opaque", "immutable": false, "data": {"b": "/wA=", "a": ""}, "kind": "Secret", "apiVersion": "v1",
        "metadata": {
            "managedFields": [{"fieldsV1": {"f:data":{".":{}}}, "manager": "m", "time": "2001-09-09T01:46:40Z",
                "operation": "Update", "fieldsType": "FieldsV1", "apiVersion": "v1"}],
            "labels": {"z\"": "1", "a": "é\n"}, "finalizers": ["x", "y"], "name": "s",
            "creationTimestamp": "1970-01-01T00:02:08Z"
        }
    }"#;
    let manager = [
        text(1, "m"),
        text(2, "Update"),
        text(3, "v1"),
        message(4, [number(1, 1_000_000_000), number(2, 0)]),
        text(6, "FieldsV1"),
        message(7, [text(1, r#"{"f:data":{".":{}}}"#)]),
        text(8, ""),
    ];
    let extra_fields = [
        message(11, [text(1, "a"), text(2, "é\n")]),
        message(11, [text(1, "z\""), text(2, "1")]),
        text(14, "x"),
        text(14, "y"),
        message(17, manager),
    ];
    let expected = [
        metadata("s", [number(1, 128), number(2, 0)].concat(), extra_fields),
        message(2, [text(1, "a"), text(2, "")]),
        message(2, [text(1, "b"), text(2, [255u8, 0])]),
        text(3, "Opaque"),
        number(5, 0),
    ];
    assert_eq!(encode("io.k8s.api.core.v1.Secret", json), expected.concat());
}

#[test]
fn quantities() {
    let json = r#"{"metadata": {"name": "q"}, "spec": {"hard": {"pods": "10", "cpu": "1500m"}}}"#;
    let quantity = |value: &str| message(2, [text(1, value)]);
    let hard = [message(1, [text(1, "cpu"), quantity("1500m")]), message(1, [text(1, "pods"), quantity("10")])];
    let expected = [metadata("q", vec![], []), message(2, hard), message(3, [])];
    assert_eq!(encode("io.k8s.api.core.v1.ResourceQuota", json), expected.concat());
}

#[test]
fn nested_lists_and_ports() {
    let json = r#"{"spec": {
        "policyTypes": ["Ingress"],
        "podSelector": {},
        "ingress": [
            {"ports": [{"port": 80, "endPort": 90}, {"protocol": "TCP", "port": "web"}],
             "from": [{"ipBlock": {"except": ["10.1.0.0/16", "10.2.0.0/16"], "cidr": "10.0.0.0/8"}}, {"podSelector": {}}]},
            {}
        ]
    }, "metadata": {"name": "n"}}"#;
    let block = [text(1, "10.0.0.0/8"), text(2, "10.1.0.0/16"), text(2, "10.2.0.0/16")];
    let rule = [
        message(1, [message(2, [number(1, 0), number(2, 80), text(3, "")]), number(3, 90)]),
        message(1, [text(1, "TCP"), message(2, [number(1, 1), number(2, 0), text(3, "web")])]),
        message(2, [message(3, block)]),
        message(2, [message(1, [])]),
    ];
    let spec = [message(1, []), message(2, rule), message(2, []), text(4, "Ingress")];
    let expected = [metadata("n", vec![], []), message(2, spec)];
    assert_eq!(encode("io.k8s.api.networking.v1.NetworkPolicy", json), expected.concat());
}

#[test]
fn microseconds_and_negative_numbers() {
    let json =
        r#"{"spec": {"renewTime": "2001-09-09T01:46:40.123456Z", "leaseTransitions": -1, "holderIdentity": ""}}"#;
    let time = [number(1, 1_000_000_000), number(2, 123_456_000)];
    let spec = [text(1, ""), message(4, time), number(5, -1)];
    let expected = [metadata("", vec![], []), message(2, spec)];
    assert_eq!(encode("io.k8s.api.coordination.v1.Lease", json), expected.concat());
}

#[test]
fn lists_in_maps() {
    let json = r#"{"status": {"user": {"extra": {"k": ["a", "b"], "e": []}, "username": "u"}, "authenticated": true}}"#;
    let extra = [
        message(4, [text(1, "e"), message(2, [])]),
        message(4, [text(1, "k"), message(2, [text(1, "a"), text(1, "b")])]),
    ];
    let user = [text(1, "u"), text(2, ""), extra.concat()];
    let status = [number(1, 1), message(2, user), text(3, "")];
    let expected = [metadata("", vec![], []), message(2, [text(1, "")]), message(3, status)];
    assert_eq!(encode("io.k8s.api.authentication.v1.TokenReview", json), expected.concat());
}

#[test]
fn doubles_raw_json_and_union_types() {
    let json = r#"{"type": "object", "minimum": -0.5, "enum": [1, "a", {"b":[null]}], "default": {"z":1,"a":{}},
        "additionalProperties": false, "maxLength": 300}"#;
    let minimum = [&varint(11 * 8 + 1)[..], &(-0.5f64).to_le_bytes()].concat();
    let expected = [
        [text(1, ""), text(2, ""), text(4, ""), text(5, "object"), text(6, ""), text(7, "")].concat(),
        message(8, [text(1, r#"{"z":1,"a":{}}"#)]),
        number(10, 0),
        minimum,
        number(12, 0),
        number(13, 300),
        text(15, ""),
        number(18, 0),
        message(20, [text(1, "1")]),
        message(20, [text(1, r#""a""#)]),
        message(20, [text(1, r#"{"b":[null]}"#)]),
        message(30, [number(1, 0)]),
        number(37, 0),
        number(39, 0),
        number(40, 0),
    ];
    let name = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";
    assert_eq!(encode(name, json), expected.concat());
}

/// "Last One Wins" and "Packed Repeated Fields" of protobuf's encoding.
#[test]
fn merges_repeated_messages_and_decodes_packed_numbers() {
    let schema = Registry::builtin().schema();
    let spec = [message(14, [number(2, 7), number(4, 1)]), message(14, [text(4, [2, 3])])].concat();
    let decoded = decode(schema, schema.find("io.k8s.api.core.v1.PodSpec").unwrap(), &spec).unwrap();
    assert_eq!(decoded, json!({"securityContext": {"runAsUser": 7, "supplementalGroups": [1, 2, 3]}}));
}
