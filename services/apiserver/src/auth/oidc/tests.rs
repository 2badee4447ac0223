//! Tests against a local issuer, from flags and files to the authenticated user.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Parser as _;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use trireme_kinds::Registry;
use trireme_service::tasks::Tasks;
use trireme_testkit::poll;

use super::https_client::HttpsClient;
use super::provider::{Provider, TokenRequirements};
use crate::auth::test_server::TestServer;
use crate::auth::testing::Objects;
use crate::auth::{Authenticator, build};
use crate::config::Config;
use crate::tokens::keys::tests::generate_pem_key;
use crate::tokens::{SigningKey, jwt};
use crate::types::{Credentials, Reader};
use crate::webhooks::Clients;

/// The keys that an issuer publishes.
type Keys = Arc<Mutex<Vec<Value>>>;

fn new_key() -> Arc<SigningKey> {
    Arc::new(SigningKey::from_pem(generate_pem_key().as_bytes()).unwrap())
}

/// An issuer that publishes this key and any added later. It also serves groups.
async fn issuer(key: &Arc<SigningKey>) -> (TestServer, Keys) {
    let keys: Keys = Arc::new(Mutex::new(vec![key.verifying_key().jwk().unwrap()]));
    let (published, key) = (keys.clone(), key.clone());
    let server = TestServer::start(move |origin, request| match request.path.as_str() {
        "/.well-known/openid-configuration" | "/elsewhere" => {
            (200, json!({"issuer": origin, "jwks_uri": format!("{origin}/keys")}).to_string())
        }
        "/keys" => (200, json!({"keys": published.lock().clone()}).to_string()),
        "/groups" => (200, token(&key, origin, &json!({"groups": ["far"]})) + "\n"),
        _ => (404, String::new()),
    });
    (server.await, keys)
}

/// Jane's token, with these extra claims.
fn token(key: &SigningKey, issuer: &str, extra: &Value) -> String {
    let expiry = jiff::Timestamp::now().as_second() + 600;
    let mut claims = json!({"iss": issuer, "aud": "kubernetes", "exp": expiry, "sub": "jane"});
    for (name, value) in extra.as_object().unwrap() {
        claims[name.as_str()] = value.clone();
    }
    jwt::encode(&claims, key).unwrap()
}

fn authenticator(flags: &[String]) -> Authenticator {
    let binary = "trireme-apiserver".to_owned();
    let config = Config::try_parse_from(std::iter::once(&binary).chain(flags)).unwrap();
    let reader: Arc<dyn Reader> = Objects::new([]);
    let tasks = Tasks::new(CancellationToken::new());
    let clients = Clients::new(reader.clone());
    build(&config, &reader, Registry::builtin(), &clients, &tasks, "apiserver-1").unwrap().authenticator
}

/// The messages are upstream's and go-oidc's.
#[tokio::test]
async fn trusts_the_issuer_from_flags() {
    let key = new_key();
    let (server, published) = issuer(&key).await;
    let (url, dir) = (server.origin.as_str(), tempfile::tempdir().unwrap());
    let ca_file = dir.path().join("ca.crt");
    std::fs::write(&ca_file, &server.ca_pem).unwrap();
    let authenticator = authenticator(&[
        format!("--oidc-issuer-url={url}"),
        format!("--oidc-ca-file={}", ca_file.display()),
        "--oidc-client-id=kubernetes".to_owned(),
        "--oidc-groups-claim=groups".to_owned(),
        "--oidc-groups-prefix=oidc:".to_owned(),
        "--oidc-signing-algs=ES256".to_owned(),
    ]);
    let user_of = async |token: String| authenticator.token(&token, &[]).await.map(|authn| authn.user);

    let jane = user_of(token(&key, url, &json!({"groups": ["dev"]}))).await.unwrap();
    assert_eq!((jane.name, jane.groups), (format!("{url}#jane"), vec!["oidc:dev".to_owned()]));
    let sources = json!({"s": {"endpoint": format!("{url}/groups"), "access_token": "secret"}});
    let distributed = json!({"_claim_names": {"groups": "s"}, "_claim_sources": sources});
    assert_eq!(user_of(token(&key, url, &distributed)).await.unwrap().groups, ["oidc:far"]);
    assert!(
        server.requests().iter().any(|request| request.path == "/groups" && request.authorization == "Bearer secret")
    );

    // kube-apiserver 1.34 accepts each of these.
    let sources = json!({"s": {"endpoint": format!("{url}/groups"), "access_token": null}});
    for claims in [
        json!({"exp": "99999999999", "nbf": "1"}),
        json!({"exp": 99_999_999_999.5, "nbf": null}),
        json!({"aud": [null, "kubernetes"]}),
        json!({"_claim_names": null, "_claim_sources": null}),
        json!({"_claim_names": {"groups": "s"}, "_claim_sources": sources}),
    ] {
        let user = user_of(token(&key, url, &claims)).await;
        assert!(user.is_ok(), "{claims}: {user:?}");
    }
    let error = user_of(token(&key, url, &json!({"nbf": "99999999999"}))).await.unwrap_err();
    assert!(error.contains("before the nbf (not before) time"), "{error}");

    for (claims, reason) in [
        (json!({"exp": "inf"}), "oidc: failed to unmarshal claims: exp is not a number"),
        (json!({"nbf": "soon"}), "oidc: failed to unmarshal claims: nbf is not a number"),
        (json!({"exp": 1}), "oidc: token is expired (Token Expiry: 1970-01-01 00:00:01 +0000 UTC)"),
        (json!({"aud": ["others"]}), "oidc: expected audience \"kubernetes\" got [\"others\"]"),
    ] {
        let error = user_of(token(&key, url, &claims)).await.unwrap_err();
        assert_eq!(error, format!("oidc: verify token: {reason}"));
    }
    assert_eq!(user_of(token(&key, "https://other", &json!({}))).await.unwrap_err(), "invalid bearer token");

    let new = new_key();
    let signed = token(&new, url, &json!({}));
    let reason = "oidc: verify token: failed to verify signature: failed to verify id token signature";
    assert_eq!(user_of(signed.clone()).await.unwrap_err(), reason);
    published.lock().push(new.verifying_key().jwk().unwrap());
    assert!(user_of(signed).await.is_ok(), "an unknown key triggers a refresh");

    let (forger, started) = (new_key(), std::time::Instant::now());
    let fetches = || server.requests().iter().filter(|request| request.path == "/keys").count() as u64;
    let before = fetches();
    for id in 0..50 {
        assert_eq!(user_of(token(&forger, url, &json!({"jti": id}))).await.unwrap_err(), reason);
    }
    assert!(fetches() - before <= 3 + started.elapsed().as_secs() / 10, "forged tokens caused {} fetches", fetches());
}

#[tokio::test]
async fn a_weak_key_is_named_in_the_error() {
    let key = new_key();
    let (server, published) = issuer(&key).await;
    let modulus = URL_SAFE_NO_PAD.encode([0xff_u8; 128]);
    *published.lock() = vec![json!({"kty": "RSA", "kid": key.verifying_key().id, "n": modulus, "e": "AQAB"})];

    let provider = Provider::new(&server.origin, "", HttpsClient::new(&server.ca_pem).unwrap(), None);
    let requirements = TokenRequirements { audiences: Vec::new(), algorithms: vec!["ES256".to_owned()] };
    let error = provider.verify(&token(&key, &server.origin, &json!({})), &requirements).await.unwrap_err();
    assert!(error.ends_with("is RSA-1024, and at least 2048 bits are required"), "{error}");
}

/// As in go-oidc, callers share an in-flight fetch whether it succeeds or fails.
#[tokio::test]
async fn waiters_share_a_failed_key_fetch() {
    let server = TestServer::start(|origin, request| match request.path.as_str() {
        "/.well-known/openid-configuration" => {
            (200, json!({"issuer": origin, "jwks_uri": format!("{origin}/keys")}).to_string())
        }
        _ => (500, String::new()),
    })
    .await;
    let dir = tempfile::tempdir().unwrap();
    let ca_file = dir.path().join("ca.crt");
    std::fs::write(&ca_file, &server.ca_pem).unwrap();
    let authenticator = authenticator(&[
        format!("--oidc-issuer-url={}", server.origin),
        format!("--oidc-ca-file={}", ca_file.display()),
        "--oidc-client-id=kubernetes".to_owned(),
        "--oidc-signing-algs=ES256".to_owned(),
    ]);
    let key = new_key();
    let [first, second] = ["1", "2"].map(|id| token(&key, &server.origin, &json!({"jti": id})));
    let (first, second) = tokio::join!(authenticator.token(&first, &[]), authenticator.token(&second, &[]));
    for error in [first.unwrap_err(), second.unwrap_err()] {
        assert!(error.contains("failed to verify signature: fetching keys Get "), "{error}");
    }
    assert_eq!(server.requests().iter().filter(|request| request.path == "/keys").count(), 1);
}

#[tokio::test]
async fn reloads_the_file_on_change() {
    let (first, second) = (new_key(), new_key());
    let ((first_server, _), (second_server, _)) = (issuer(&first).await, issuer(&second).await);
    let config_for = |server: &TestServer| {
        let issuer = json!({
            "url": server.origin, "discoveryURL": format!("{}/elsewhere", server.origin), "certificateAuthority": server.ca_pem,
            "audiences": ["a", "kubernetes"], "audienceMatchPolicy": "MatchAny",
        });
        let jwt = json!([{"issuer": issuer, "claimMappings": {"username": {"expression": "claims.sub + '@site'"}}}]);
        let anonymous = json!({"enabled": true, "conditions": [{"path": "/livez"}]});
        let version = "apiserver.config.k8s.io/v1";
        json!({"apiVersion": version, "kind": "AuthenticationConfiguration", "jwt": jwt, "anonymous": anonymous})
            .to_string()
    };
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("authentication.yaml");
    std::fs::write(&file, config_for(&first_server)).unwrap();
    let authenticator = authenticator(&[format!("--authentication-config={}", file.display())]);

    let (first_token, second_token) =
        (token(&first, &first_server.origin, &json!({})), token(&second, &second_server.origin, &json!({})));
    assert_eq!(authenticator.token(&first_token, &[]).await.unwrap().user.name, "jane@site");
    assert_eq!(authenticator.token(&second_token, &[]).await.unwrap_err(), "invalid bearer token");
    assert!(authenticator.authenticate(&Credentials::default(), "/livez").await.is_ok());
    assert_eq!(authenticator.authenticate(&Credentials::default(), "/api").await.unwrap_err().code(), 401);

    std::fs::write(&file, config_for(&second_server)).unwrap();
    let check = async || authenticator.token(&second_token, &[]).await.ok();
    poll::until_some("the new issuer", poll::TIMEOUT, check).await.unwrap();
    // Use a new token, because results are cached for a few seconds.
    let first_token = token(&first, &first_server.origin, &json!({"jti": "new"}));
    assert_eq!(authenticator.token(&first_token, &[]).await.unwrap_err(), "invalid bearer token");
}

#[test]
fn flags_and_file_are_mutually_exclusive() {
    let error_for = |flags: &[&str]| {
        let config = Config::try_parse_from(["trireme-apiserver"].iter().chain(flags)).unwrap();
        config.tokens.settings().unwrap_err().to_string()
    };
    let reason = "oidc-issuer-url and oidc-client-id must be specified together when any oidc-* flags are set";
    assert_eq!(error_for(&["--oidc-issuer-url=https://a"]), reason);
    let reason = "authentication-config file and oidc-* flags are mutually exclusive";
    assert_eq!(error_for(&["--authentication-config=a", "--oidc-client-id=b"]), reason);
}
