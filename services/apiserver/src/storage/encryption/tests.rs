use serde_json::{Value, json};

use super::*;

const SECRET: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const PLAINTEXT: Bytes = Bytes::from_static(b"{}");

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
fn ciphertext_is_bound_to_its_key() {
    let (encryption, secrets) = (parse(&[rule(&["secrets"], "a")]).unwrap(), GroupResource::new("", "secrets"));
    let encrypted = encryption.encrypt(&secrets, "/k", PLAINTEXT).unwrap();
    assert_eq!(encryption.decrypt(&secrets, "/k", &encrypted).unwrap(), Decrypted { value: PLAINTEXT, stale: false });
    assert!(encryption.decrypt(&secrets, "/other", &encrypted).is_err());
    assert!(encryption.decrypt(&secrets, "/k", &Bytes::from("{}")).is_err(), "the identity provider is not configured");
    assert!(Encryption::default().decrypt(&secrets, "/k", &encrypted).is_err());
    let rotated = parse(&[rule(&["secrets"], "b"), rule(&["secrets"], "a")]).unwrap();
    assert_eq!(rotated.decrypt(&secrets, "/k", &encrypted).unwrap(), Decrypted { value: PLAINTEXT, stale: true });
}

#[test]
fn most_specific_rule_wins() {
    let rules = [rule(&["secrets"], "a"), rule(&["*.", "*.apps"], "b"), rule(&["*.*"], "c")];
    let encrypt = |rules: &[Value], group: &str, resource: &str| {
        parse(rules).unwrap().encrypt(&GroupResource::new(group, resource), "/k", PLAINTEXT).unwrap()
    };
    assert!(encrypt(&rules, "", "secrets").starts_with(b"k8s:enc:aesgcm:v1:a:"));
    assert!(encrypt(&rules, "", "pods").starts_with(b"k8s:enc:aesgcm:v1:b:"));
    assert!(encrypt(&rules, "apps", "deployments").starts_with(b"k8s:enc:aesgcm:v1:b:"));
    assert!(encrypt(&rules, "batch", "jobs").starts_with(b"k8s:enc:aesgcm:v1:c:"));
    assert_eq!(encrypt(&rules[..2], "batch", "jobs"), "{}");
}

#[test]
fn reservations_are_decrypted_but_never_encrypted() {
    let encryption = parse(&[rule(&["*.*"], "a")]).unwrap();
    let reservations = crate::allocator::reservation_kind(trireme_kinds::Registry::builtin()).unwrap().group_resource();
    assert_eq!(encryption.encrypt(&reservations, "/k", PLAINTEXT).unwrap(), "{}");
    for stored in [PLAINTEXT, encryption.encrypt(&GroupResource::new("", "pods"), "/k", PLAINTEXT).unwrap()] {
        assert_eq!(encryption.decrypt(&reservations, "/k", &stored).unwrap().value, "{}");
    }
}

#[test]
fn accepts_the_legacy_configuration_kind() {
    let text = json!({"apiVersion": "v1", "kind": "EncryptionConfig", "resources": [rule(&["secrets"], "a")]});
    assert!(configuration::parse(text.to_string().as_bytes()).is_ok());
}

#[tokio::test]
async fn rejects_invalid_configuration() {
    let with_providers = |providers: Value| vec![json!({"resources": ["secrets"], "providers": providers})];
    let with_resources = |resources: &[&str]| vec![rule(resources, "a")];
    let key = |secret: &str| with_providers(json!([{"aescbc": {"keys": [{"name": "a", "secret": secret}]}}]));
    let plugin = json!({"kms": {"apiVersion": "v2", "name": "a", "endpoint": "unix:///a"}});
    let kms = |field: &str, value: Value| {
        let mut plugin = plugin.clone();
        plugin["kms"][field] = value;
        with_providers(json!([plugin]))
    };
    for (rules, reason) in [
        (vec![], "resources: Required value: at least one resources is required"),
        (with_resources(&[]), "at least one resources[0].resources is required"),
        (with_resources(&["Secrets"]), "should not contain capital letters"),
        (with_resources(&["*"]), "use '*.' to encrypt"),
        (with_resources(&["secrets.*"]), "across groups is not supported"),
        (with_resources(&["events.events.k8s.io"]), "Use 'events' instead"),
        (with_resources(&["secrets", "secrets."]), "cannot be specified multiple times"),
        (with_resources(&["secrets", "*."]), "using overlapping resources"),
        (
            [with_resources(&["*."]), with_resources(&["secrets"])].concat(),
            r#"resource "secrets" is masked by earlier rule "*.""#,
        ),
        (with_providers(json!([])), "at least one resources[0].providers is required"),
        (with_providers(json!([{}])), "does not contain any of the expected providers"),
        (with_providers(json!([{"identity": {}, "aesgcm": {}}])), "more than one provider"),
        (with_providers(json!([{"rot13": {}}])), "unknown field"),
        (with_providers(json!([{"secretbox": {}}])), "at least one keys is required"),
        (key(""), "secret is a mandatory field for a key"),
        (key("?"), r#""REDACTED": secrets must be base64 encoded"#),
        (key("AAAA"), "got 3, expected one of [16 24 32]"),
        (kms("apiVersion", json!("v1")), "unsupported apiVersion"),
        (kms("name", json!("a:b")), "must not contain ':'"),
        (kms("endpoint", json!("tcp://a")), "only unix is supported"),
        (kms("timeout", json!("0s")), "timeout should be a positive value"),
        (kms("cachesize", json!(1)), "cachesize is not supported in v2"),
        (with_providers(json!([plugin, plugin])), "names must be unique"),
    ] {
        let error = parse(&rules).err().expect(reason);
        assert!(error.contains(reason), "{error}");
    }
}
