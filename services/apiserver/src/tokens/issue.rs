//! `POST /api/v1/namespaces/<namespace>/serviceaccounts/<name>/token`.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::go::quote;
use trireme_machinery::gvk::{GroupResource, GroupVersionKind};
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;
use trireme_machinery::{field, meta, time, tree};
use uuid::Uuid;

use super::claims::{Binding, Claims, Reference};
use super::jwt;
use super::keys::SigningKey;
use crate::types::user::service_account_name;
use crate::types::{Context, Objects, Stored};

/// The minimum lifetime of a token.
const MIN_LIFETIME: i64 = 10 * 60;
/// The maximum lifetime of a token.
const MAX_LIFETIME: i64 = 1 << 32;
/// The lifetime that a Pod's projected token volume requests, which identifies such tokens.
const PROJECTED_LIFETIME: i64 = 3607;
/// The lifetime that such a token gets instead, for clients that never reload it.
const EXTENDED_LIFETIME: i64 = 365 * 24 * 3600;

/// Issues tokens.
pub(crate) struct Issuer {
    objects: Arc<dyn Objects>,
    key: SigningKey,
    issuer: String,
    audiences: Vec<String>,
    max_lifetime: i64,
    extend: bool,
    accounts: Arc<Kind>,
    pods: Arc<Kind>,
    secrets: Arc<Kind>,
    nodes: Arc<Kind>,
}

/// How tokens are issued.
pub(crate) struct IssuerSettings {
    /// The signing key.
    pub(crate) key: SigningKey,
    /// The issuer name.
    pub(crate) issuer: String,
    /// The default audiences.
    pub(crate) audiences: Vec<String>,
    /// The maximum lifetime; zero for no limit.
    pub(crate) max_lifetime: Duration,
    /// Whether the tokens of Pods' projected volumes are extended to a year.
    pub(crate) extend_expiration: bool,
}

impl Issuer {
    /// Creates an issuer. Returns `None` if the registry lacks a required kind.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, registry: &Registry, settings: IssuerSettings) -> Option<Self> {
        let core = |plural| registry.by_resource("", "v1", plural);
        Some(Self {
            objects,
            key: settings.key,
            issuer: settings.issuer,
            audiences: settings.audiences,
            max_lifetime: i64::try_from(settings.max_lifetime.as_secs()).unwrap_or(i64::MAX),
            extend: settings.extend_expiration,
            accounts: core("serviceaccounts")?,
            pods: core("pods")?,
            secrets: core("secrets")?,
            nodes: core("nodes")?,
        })
    }

    /// Completes and validates a TokenRequest for a service account. Returns the account.
    pub(crate) async fn default_and_validate(
        &self,
        context: &Context,
        namespace: &str,
        name: &str,
        request: &mut Value,
    ) -> Result<Arc<Stored>, Status> {
        let kind = GroupVersionKind::new("authentication.k8s.io", "v1", "TokenRequest");
        let check_matches = |field_name: &str, actual: &str, expected: &str| {
            if actual.is_empty() || actual == expected {
                return Ok(());
            }
            let path = Path::new("metadata").child(field_name);
            let error =
                field::invalid(&path, actual, format!("must match the service account {field_name} if specified"));
            Err(Status::invalid(&kind, name, vec![error]))
        };
        check_matches("name", meta::name(request), name)?;
        check_matches("namespace", meta::namespace(request), namespace)?;
        let account = self.objects.get(&self.accounts, namespace, name).await?;
        let requested_uid = meta::uid(request).to_owned();
        if !requested_uid.is_empty() && requested_uid != *account.uid {
            let reason = format!(
                "the UID in the token request ({requested_uid}) does not match the UID of the service account ({})",
                account.uid
            );
            return Err(Status::conflict(&GroupResource::new(&*kind.group, &*kind.kind), name, reason));
        }

        meta::set_gvk(request, &kind);
        meta::set_name(request, name);
        meta::set_namespace(request, namespace);
        meta::set_uid(request, &account.uid);
        meta::set_creation_timestamp(request, context.now);
        if !request["spec"].is_object() {
            request["spec"] = json!({});
        }
        if tree::list(request, &["spec", "audiences"]).is_empty() {
            request["spec"]["audiences"] = json!(self.audiences);
        }
        request["status"] = json!({"token": "", "expirationTimestamp": null});

        let lifetime = lifetime(request);
        let mut errors = Vec::new();
        let path = Path::new("spec").child("expirationSeconds");
        if lifetime < MIN_LIFETIME {
            errors.push(field::invalid(&path, &lifetime, "may not specify a duration less than 10 minutes"));
        }
        if lifetime > MAX_LIFETIME {
            errors.push(field::invalid(&path, &lifetime, "may not specify a duration larger than 2^32 seconds"));
        }
        if !errors.is_empty() {
            return Err(Status::invalid(&kind, "", errors));
        }
        Ok(account)
    }

    /// Issues the token for a completed TokenRequest of `account`.
    pub(crate) async fn issue(&self, context: &Context, account: &Stored, mut request: Value) -> Result<Value, Status> {
        let mut lifetime = lifetime(&request);
        if self.max_lifetime > 0 && lifetime > self.max_lifetime {
            context
                .warn(format!("requested expiration of {lifetime} seconds shortened to {} seconds", self.max_lifetime));
            lifetime = self.max_lifetime;
        }
        let audiences = tree::texts(&request, &["spec", "audiences"]);

        let mut binding = self.bind(account, &request["spec"]["boundObjectRef"]).await?;
        let now = context.now.as_second();
        let mut expires_at = now.saturating_add(lifetime);
        let for_api_server = audiences.iter().any(|audience| self.audiences.contains(audience));
        if self.extend && binding.pod.is_some() && lifetime == PROJECTED_LIFETIME && for_api_server {
            binding.warnafter = Some(expires_at);
            expires_at = now.saturating_add(EXTENDED_LIFETIME);
        }
        let claims = Claims {
            aud: audiences,
            exp: expires_at,
            iat: now,
            iss: self.issuer.clone(),
            jti: Uuid::new_v4().to_string(),
            kubernetes: binding,
            nbf: now,
            sub: service_account_name(&account.namespace, &account.name),
        };
        context
            .add_audit_annotation("authentication.kubernetes.io/issued-credential-id", format!("JTI={}", claims.jti));
        let token = jwt::encode(&claims, &self.key)
            .map_err(|reason| Status::internal(format!("failed to generate token: {reason}")))?;

        let expiration = jiff::Timestamp::from_second(now.saturating_add(lifetime)).unwrap_or(context.now);
        request["spec"]["expirationSeconds"] = json!(lifetime);
        if request["spec"].get("boundObjectRef").is_none() {
            request["spec"]["boundObjectRef"] = Value::Null;
        }
        request["status"] = json!({"token": token, "expirationTimestamp": time::format(expiration)});
        Ok(request)
    }

    /// Resolves the objects that a token of `account` is bound to.
    async fn bind(&self, account: &Stored, reference: &Value) -> Result<Binding, Status> {
        let mut binding = Binding {
            namespace: account.namespace.to_string(),
            serviceaccount: reference_to(account),
            ..Binding::default()
        };
        if reference.is_null() {
            return Ok(binding);
        }
        let text = |field: &str| reference[field].as_str().unwrap_or_default();
        let (api_version, kind, name) = (text("apiVersion"), text("kind"), text("name"));
        let bound = match (api_version, kind) {
            ("v1" | "", "Pod") => {
                let pod = self.objects.get(&self.pods, &account.namespace, name).await?;
                let value = pod.value();
                if value["spec"]["serviceAccountName"] != *account.name {
                    return Err(Status::bad_request(format!(
                        "cannot bind token for serviceaccount {} to pod running with different serviceaccount name.",
                        quote(&account.name)
                    )));
                }
                if let Some(node) = value["spec"]["nodeName"].as_str().filter(|node| !node.is_empty()) {
                    let cached = self.objects.reader().get(&self.nodes, "", node);
                    let name_only = Reference { name: node.to_owned(), uid: String::new() };
                    binding.node = Some(cached.map_or(name_only, |node| reference_to(&node)));
                }
                binding.pod = Some(reference_to(&pod));
                pod
            }
            ("v1" | "", "Secret") => {
                let secret = self.objects.get(&self.secrets, &account.namespace, name).await?;
                binding.secret = Some(reference_to(&secret));
                secret
            }
            ("v1" | "", "Node") => {
                let node = self.objects.get(&self.nodes, "", name).await?;
                binding.node = Some(reference_to(&node));
                node
            }
            _ => {
                let kind = GroupVersionKind::from_api_version(api_version, kind);
                return Err(Status::bad_request(format!("cannot bind token to object of type {kind}")));
            }
        };
        let requested_uid = text("uid");
        if !requested_uid.is_empty() && requested_uid != &*bound.uid {
            let reason = format!(
                "the UID in the bound object reference ({requested_uid}) does not match the UID in record. \
                 The object might have been deleted and then recreated"
            );
            return Err(Status::conflict(&GroupResource::new("", kind), name, reason));
        }
        Ok(binding)
    }
}

/// The lifetime that a TokenRequest requests, in seconds.
fn lifetime(request: &Value) -> i64 {
    request["spec"]["expirationSeconds"].as_i64().unwrap_or(3600)
}

fn reference_to(stored: &Stored) -> Reference {
    Reference { name: stored.name.to_string(), uid: stored.uid.to_string() }
}
