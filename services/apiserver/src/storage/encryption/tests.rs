use serde_json::{Value, json};

use super::*;

const SECRET: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const PLAIN: Bytes = Bytes::from_static(b"{}");

fn parse(rules: &[Value]) -> Result<Encryption, String> {
    let text =
        json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": rules});
    configuration::parse(text.to_string().as_bytes())
}

/// A rule that encrypts resources with a key of this name.
fn rule(resources: &[&str], key: &str) -> Value {
    json!({"resources": resources, "providers": [{"aesgcm": {"keys": [{"name": key, "secret": SECRET}]}}]})
}

#[test]
fn only_what_was_sealed_for_its_place_is_opened() {
    let (sealing, secrets) = (parse(&[rule(&["secrets"], "a")]).unwrap(), GroupResource::new("", "secrets"));
    let sealed = sealing.seal(&secrets, "/k", PLAIN).unwrap();
    assert_eq!(sealing.open(&secrets, "/k", &sealed).unwrap(), Opened { value: PLAIN, stale: false });
    assert!(sealing.open(&secrets, "/other", &sealed).is_err());
    assert!(sealing.open(&secrets, "/k", &Bytes::from("{}")).is_err(), "there is no identity");
    assert!(Encryption::default().open(&secrets, "/k", &sealed).is_err());
    let rotated = parse(&[rule(&["secrets"], "b"), rule(&["secrets"], "a")]).unwrap();
    assert_eq!(rotated.open(&secrets, "/k", &sealed).unwrap(), Opened { value: PLAIN, stale: true });
}

#[test]
fn the_narrowest_rule_counts() {
    let rules = [rule(&["secrets"], "a"), rule(&["*.", "*.apps"], "b"), rule(&["*.*"], "c")];
    let seal = |rules: &[Value], group: &str, resource: &str| {
        parse(rules).unwrap().seal(&GroupResource::new(group, resource), "/k", PLAIN).unwrap()
    };
    assert!(seal(&rules, "", "secrets").starts_with(b"k8s:enc:aesgcm:v1:a:"));
    assert!(seal(&rules, "", "pods").starts_with(b"k8s:enc:aesgcm:v1:b:"));
    assert!(seal(&rules, "apps", "deployments").starts_with(b"k8s:enc:aesgcm:v1:b:"));
    assert!(seal(&rules, "batch", "jobs").starts_with(b"k8s:enc:aesgcm:v1:c:"));
    assert_eq!(seal(&rules[..2], "batch", "jobs"), "{}");
}

#[test]
fn reservations_are_not_sealed_but_opened() {
    let sealing = parse(&[rule(&["*.*"], "a")]).unwrap();
    let reservations = crate::allocator::reservation_kind(trireme_kinds::Registry::builtin()).unwrap().group_resource();
    assert_eq!(sealing.seal(&reservations, "/k", PLAIN).unwrap(), "{}");
    for stored in [PLAIN, sealing.seal(&GroupResource::new("", "pods"), "/k", PLAIN).unwrap()] {
        assert_eq!(sealing.open(&reservations, "/k", &stored).unwrap().value, "{}");
    }
}

#[test]
fn the_former_name_of_a_configuration_is_taken() {
    let text = json!({"apiVersion": "v1", "kind": "EncryptionConfig", "resources": [rule(&["secrets"], "a")]});
    assert!(configuration::parse(text.to_string().as_bytes()).is_ok());
}

#[tokio::test]
async fn mistakes_are_refused() {
    let with = |providers: Value| vec![json!({"resources": ["secrets"], "providers": providers})];
    let of = |resources: &[&str]| vec![rule(resources, "a")];
    let key = |secret: &str| with(json!([{"aescbc": {"keys": [{"name": "a", "secret": secret}]}}]));
    let plugin = json!({"kms": {"apiVersion": "v2", "name": "a", "endpoint": "unix:///a"}});
    let kms = |member: &str, value: Value| {
        let mut plugin = plugin.clone();
        plugin["kms"][member] = value;
        with(json!([plugin]))
    };
    for (rules, why) in [
        (vec![], "resources: Required value: at least one resources is required"),
        (of(&[]), "at least one resources[0].resources is required"),
        (of(&["Secrets"]), "should not contain capital letters"),
        (of(&["*"]), "use '*.' to encrypt"),
        (of(&["secrets.*"]), "across groups is not supported"),
        (of(&["events.events.k8s.io"]), "Use 'events' instead"),
        (of(&["secrets", "secrets."]), "cannot be specified multiple times"),
        (of(&["secrets", "*."]), "using overlapping resources"),
        ([of(&["*."]), of(&["secrets"])].concat(), r#"resource "secrets" is masked by earlier rule "*.""#),
        (with(json!([])), "at least one resources[0].providers is required"),
        (with(json!([{}])), "does not contain any of the expected providers"),
        (with(json!([{"identity": {}, "aesgcm": {}}])), "more than one provider"),
        (with(json!([{"rot13": {}}])), "unknown field"),
        (with(json!([{"secretbox": {}}])), "at least one keys is required"),
        (key(""), "secret is a mandatory field for a key"),
        (key("?"), r#""REDACTED": secrets must be base64 encoded"#),
        (key("AAAA"), "got 3, expected one of [16 24 32]"),
        (kms("apiVersion", json!("v1")), "unsupported apiVersion"),
        (kms("name", json!("a:b")), "must not contain ':'"),
        (kms("endpoint", json!("tcp://a")), "only unix is supported"),
        (kms("timeout", json!("0s")), "timeout should be a positive value"),
        (kms("cachesize", json!(1)), "cachesize is not supported in v2"),
        (with(json!([plugin, plugin])), "names must be unique"),
    ] {
        let refused = parse(&rules).err().expect(why);
        assert!(refused.contains(why), "{refused}");
    }
}
