//! Verifies a token and the objects that it is bound to.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};
use trireme_kinds::{Kind, Registry};

use super::claims::{Claims, Reference};
use super::jwt;
use super::keys::VerifyingKey;
use super::legacy::{self, LegacyClaims};
use crate::types::credentials::INVALID_TOKEN;
use crate::types::user::{extra, quoted_list, service_account_groups, service_account_name};
use crate::types::{Authenticated, Reader, UserInfo};
use trireme_service::cache::{Digest, LookupCache};

/// The allowed clock skew, and how long a token stays valid while its object is being deleted.
const LEEWAY_SECONDS: i64 = 60;

/// The maximum number of cached tokens with a verified signature. Components use a token for an hour.
const MAX_CACHED_TOKENS: usize = 4096;

/// Verifies service account tokens against keys and the watch cache.
pub(crate) struct ServiceAccountTokens {
    reader: Arc<dyn Reader>,
    keys: Vec<VerifyingKey>,
    issuers: Vec<String>,
    audiences: Vec<String>,
    accounts: Arc<Kind>,
    pods: Arc<Kind>,
    secrets: Arc<Kind>,
    nodes: Arc<Kind>,
    /// Claims by token digest. A signature stays valid; everything else is checked on each use.
    verified: LookupCache<Arc<Claims>>,
}

impl ServiceAccountTokens {
    /// A verifier of tokens that `keys` signed for one of `issuers`; `audiences` are the API server's own names.
    #[must_use]
    pub(crate) fn new(
        reader: Arc<dyn Reader>,
        registry: &Registry,
        keys: Vec<VerifyingKey>,
        issuers: Vec<String>,
        audiences: Vec<String>,
    ) -> Option<Self> {
        let core = |plural| registry.by_resource("", "v1", plural);
        Some(Self {
            reader,
            keys,
            issuers,
            audiences,
            accounts: core("serviceaccounts")?,
            pods: core("pods")?,
            secrets: core("secrets")?,
            nodes: core("nodes")?,
            verified: LookupCache::new(MAX_CACHED_TOKENS),
        })
    }

    /// Authenticates a token, given with its digest, for one of the `requested` audiences (if empty, the API server's own).
    pub(crate) fn authenticate(
        &self,
        token: &str,
        digest: Digest,
        requested: &[String],
    ) -> Result<Authenticated, String> {
        self.authenticate_at(token, digest, requested, crate::types::testing::now(&*self.reader).as_second())
    }

    fn authenticate_at(
        &self,
        token: &str,
        digest: Digest,
        requested: &[String],
        now: i64,
    ) -> Result<Authenticated, String> {
        let claims = match self.verified_claims(token, digest) {
            Err(_) if legacy::is_legacy(token) => return self.authenticate_legacy(token, requested, now),
            other => other?,
        };
        let requested = if requested.is_empty() { &self.audiences } else { requested };
        let audiences: Vec<String> =
            requested.iter().filter(|audience| claims.aud.contains(audience)).cloned().collect();
        if audiences.is_empty() {
            let (have, want) = (quoted_list(&claims.aud), quoted_list(requested));
            return Err(format!("token audiences {have} is invalid for the target audiences {want}"));
        }
        if claims.exp + LEEWAY_SECONDS < now {
            return Err("service account token has expired".into());
        }
        if claims.nbf - LEEWAY_SECONDS > now {
            return Err("service account token is not valid yet".into());
        }
        self.check_bound_objects(&claims, now)?;
        Ok(Authenticated { user: user_info(&claims)?, audiences })
    }

    /// A legacy token is valid for the API server's own audiences, for as long as its Secret holds it.
    fn authenticate_legacy(&self, token: &str, requested: &[String], now: i64) -> Result<Authenticated, String> {
        let legacy = jwt::decode::<LegacyClaims>(token, &self.keys)?;
        let requested = if requested.is_empty() { &self.audiences } else { requested };
        let audiences: Vec<String> = requested.iter().filter(|name| self.audiences.contains(name)).cloned().collect();
        if audiences.is_empty() {
            let (have, want) = (quoted_list(&self.audiences), quoted_list(requested));
            return Err(format!("token audiences {have} is invalid for the target audiences {want}"));
        }
        let secret = self.reader.get(&self.secrets, &legacy.namespace, &legacy.secret);
        let secret = secret.filter(|secret| !secret.is_deleting());
        let secret = secret.ok_or("Token has been invalidated")?.value();
        let stored = secret["data"]["token"].as_str().unwrap_or_default();
        // Comparing digests keeps the time taken from revealing the stored token.
        if Sha256::digest(stored) != Sha256::digest(STANDARD.encode(token)) {
            return Err("Token does not match server's copy".into());
        }
        let claims = Claims::from(legacy);
        self.check_bound_objects(&claims, now)?;
        Ok(Authenticated { user: user_info(&claims)?, audiences })
    }

    /// Returns the claims of a token that this cluster issued.
    fn verified_claims(&self, token: &str, digest: Digest) -> Result<Arc<Claims>, String> {
        if let Some(claims) = self.verified.get(&digest) {
            return Ok(claims);
        }
        let issuer = jwt::decode_unverified::<Claims>(token).map(|claims| claims.iss);
        if !issuer.is_some_and(|issuer| self.issuers.contains(&issuer)) {
            return Err(INVALID_TOKEN.into());
        }
        let claims = Arc::new(jwt::decode::<Claims>(token, &self.keys)?);
        self.verified.put_without_ttl(digest, claims.clone());
        Ok(claims)
    }

    /// Checks that every object the token is bound to still exists and is the same as when it was issued.
    fn check_bound_objects(&self, claims: &Claims, now: i64) -> Result<(), String> {
        let binding = &claims.kubernetes;
        let account = &binding.serviceaccount;
        self.check_object(&self.accounts, &binding.namespace, account, now).map_err(|reason| match reason {
            BindingError::Missing => format!("serviceaccount \"{}\" not found", account.name),
            BindingError::Replaced(uid) => {
                format!("service account UID ({uid}) does not match claim ({})", account.uid)
            }
            BindingError::Deleted => format!("service account {}/{} has been deleted", binding.namespace, account.name),
        })?;
        let invalidated = |kind: &str, reference: &Reference, reason| match reason {
            BindingError::Replaced(uid) => {
                format!("{kind} UID ({uid}) does not match service account {kind} ref claim ({})", reference.uid)
            }
            BindingError::Missing | BindingError::Deleted => "service account token has been invalidated".to_owned(),
        };
        if let Some(secret) = &binding.secret {
            let result = self.check_object(&self.secrets, &binding.namespace, secret, now);
            result.map_err(|reason| invalidated("secret", secret, reason))?;
        }
        if let Some(pod) = &binding.pod {
            self.check_object(&self.pods, &binding.namespace, pod, now)
                .map_err(|reason| invalidated("pod", pod, reason))?;
        } else if let Some(node) = &binding.node {
            self.check_object(&self.nodes, "", node, now).map_err(|reason| invalidated("node", node, reason))?;
        }
        Ok(())
    }

    fn check_object(&self, kind: &Kind, namespace: &str, reference: &Reference, now: i64) -> Result<(), BindingError> {
        let stored = self.reader.get(kind, namespace, &reference.name).ok_or(BindingError::Missing)?;
        if *stored.uid != *reference.uid {
            return Err(BindingError::Replaced(stored.uid.to_string()));
        }
        match stored.deletion_timestamp() {
            Some(deleted) if deleted.as_second() < now - LEEWAY_SECONDS => Err(BindingError::Deleted),
            _ => Ok(()),
        }
    }
}

enum BindingError {
    Missing,
    Replaced(String),
    Deleted,
}

fn user_info(claims: &Claims) -> Result<UserInfo, String> {
    let binding = &claims.kubernetes;
    let (namespace, account) = (&binding.namespace, &binding.serviceaccount);
    let name = service_account_name(namespace, &account.name);
    if name != claims.sub {
        return Err("service account name claim does not match the subject".into());
    }
    let mut user =
        UserInfo { name, uid: account.uid.clone(), groups: service_account_groups(namespace), ..UserInfo::default() };
    let mut add = |key: &str, value: String| _ = user.extra.insert(key.to_owned(), vec![value]);
    if !claims.jti.is_empty() {
        add(extra::CREDENTIAL_ID, format!("JTI={}", claims.jti));
    }
    if let Some(pod) = &binding.pod {
        add(extra::POD_NAME, pod.name.clone());
        add(extra::POD_UID, pod.uid.clone());
    }
    if let Some(node) = &binding.node {
        add(extra::NODE_NAME, node.name.clone());
        if !node.uid.is_empty() {
            add(extra::NODE_UID, node.uid.clone());
        }
    }
    Ok(user)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use trireme_service::cache::digest;

    use super::*;
    use crate::auth::testing::Objects;
    use crate::tokens::keys::SigningKey;
    use crate::tokens::keys::tests::generate_pem_key;

    fn account(uid: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "sa", "namespace": "ns", "uid": uid}})
    }

    #[test]
    fn cached_token_is_revalidated_each_time() {
        let key = SigningKey::from_pem(generate_pem_key().as_bytes()).unwrap();
        let objects = Objects::new([account("u1")]);
        let (keys, issuers) = (vec![key.verifying_key().clone()], vec!["us".to_owned()]);
        let verifier =
            ServiceAccountTokens::new(objects.clone(), Registry::builtin(), keys, issuers.clone(), issuers).unwrap();
        let claims = json!({
            "iss": "us", "aud": ["us"], "exp": 2000, "nbf": 1000, "sub": "system:serviceaccount:ns:sa",
            "kubernetes.io": {"namespace": "ns", "serviceaccount": {"name": "sa", "uid": "u1"}},
        });
        let token = jwt::encode(&claims, &key).unwrap();
        for _ in 0..2 {
            assert_eq!(
                verifier.authenticate_at(&token, digest(&token), &[], 1500).unwrap().user.name,
                "system:serviceaccount:ns:sa"
            );
        }
        assert!(verifier.authenticate_at(&token, digest(&token), &[], 3000).unwrap_err().contains("expired"));
        assert!(
            verifier
                .authenticate_at(&token, digest(&token), &["others".to_owned()], 1500)
                .unwrap_err()
                .contains("audiences")
        );
        let forged = token.replacen('.', "x.", 1);
        assert!(verifier.authenticate_at(&forged, digest(&forged), &[], 1500).is_err());
        objects.put(account("u2"));
        assert!(
            verifier.authenticate_at(&token, digest(&token), &[], 1500).unwrap_err().contains("does not match claim")
        );
    }

    #[test]
    fn legacy_token_is_valid_only_while_its_secret_holds_it() {
        let key = SigningKey::from_pem(generate_pem_key().as_bytes()).unwrap();
        let objects = Objects::new([account("u1")]);
        let (keys, issuers) = (vec![key.verifying_key().clone()], vec!["us".to_owned()]);
        let verifier =
            ServiceAccountTokens::new(objects.clone(), Registry::builtin(), keys, issuers.clone(), issuers).unwrap();
        let claims = json!({
            "iss": "kubernetes/serviceaccount", "sub": "system:serviceaccount:ns:sa",
            "kubernetes.io/serviceaccount/namespace": "ns", "kubernetes.io/serviceaccount/secret.name": "s",
            "kubernetes.io/serviceaccount/service-account.name": "sa",
            "kubernetes.io/serviceaccount/service-account.uid": "u1",
        });
        let token = jwt::encode(&claims, &key).unwrap();
        let secret = |token: &str| {
            let metadata = json!({"name": "s", "namespace": "ns"});
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"token": STANDARD.encode(token)}})
        };
        let authenticate = |token: &str| verifier.authenticate_at(token, digest(token), &[], 1500);

        assert_eq!(authenticate(&token).unwrap_err(), "Token has been invalidated");
        objects.put(secret("another"));
        assert_eq!(authenticate(&token).unwrap_err(), "Token does not match server's copy");
        objects.put(secret(&token));
        assert_eq!(authenticate(&token).unwrap().user.name, "system:serviceaccount:ns:sa");
        assert!(
            verifier
                .authenticate_at(&token, digest(&token), &["others".to_owned()], 1500)
                .unwrap_err()
                .contains("audiences")
        );
        objects.put(account("u2"));
        assert!(authenticate(&token).unwrap_err().contains("does not match claim"));

        let unsigned = format!("{}.", token.rsplit_once('.').unwrap().0);
        objects.put(account("u1"));
        objects.put(secret(&unsigned));
        assert!(authenticate(&unsigned).is_err());
    }
}
