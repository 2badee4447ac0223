//! ImagePolicyWebhook: an external service decides which images may run. Its decisions are cached.
//!
//! Upstream: `k8s.io/kubernetes/plugin/pkg/admission/imagepolicy`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use trireme_machinery::status::Status;
use trireme_machinery::{duration, tree};

use super::{Attributes, Operation, Plugin};
use crate::pod::{items, text};
use crate::webhooks::{Clients, RemoteWebhook, RetryPolicy};
use trireme_service::cache::{Digest, LookupCache, digest};

/// The prefix of audit annotation keys.
const ANNOTATION_PREFIX: &str = "imagepolicywebhook.image-policy.k8s.io/";
/// Pod annotations whose key contains this are sent to the webhook.
const FORWARDED_ANNOTATIONS: &str = ".image-policy.k8s.io/";
/// The maximum number of cached responses.
const MAX_CACHED: usize = 1024;
const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1000 * MILLISECOND;
const MINUTE: i64 = 60 * SECOND;

/// The `ImagePolicyWebhook` admission plugin.
pub(crate) struct ImagePolicyWebhook {
    clients: Clients,
    /// Set once the plugin is configured.
    backend: Option<ImageBackend>,
}

/// The webhook backend.
struct ImageBackend {
    remote: RemoteWebhook,
    retry: RetryPolicy,
    /// The cache TTLs for allow and for deny responses.
    ttls: [Duration; 2],
    /// Whether images are allowed when the backend fails.
    default_allow: bool,
    cache: LookupCache<ReviewStatus, Digest>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    #[serde(rename = "imagePolicy")]
    image_policy: Settings,
}

/// Durations are plain numbers here: 0 means the default and -1 means zero.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Settings {
    kube_config_file: PathBuf,
    #[serde(rename = "allowTTL")]
    allow_ttl: i64,
    #[serde(rename = "denyTTL")]
    deny_ttl: i64,
    retry_backoff: i64,
    default_allow: bool,
}

/// The backend's response.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ReviewStatus {
    allowed: bool,
    reason: String,
    audit_annotations: BTreeMap<String, String>,
}

// === impl ImagePolicyWebhook ===

impl ImagePolicyWebhook {
    /// Calls the backend through `clients`.
    #[must_use]
    pub(crate) fn new(clients: Clients) -> Self {
        Self { clients, backend: None }
    }
}

// === impl ImageBackend ===

impl ImageBackend {
    fn new(settings: &Settings, clients: &Clients) -> Result<Self, String> {
        let backoff = duration(settings.retry_backoff, MILLISECOND, [1, 5 * MINUTE], 500 * MILLISECOND)?;
        let allow_ttl = duration(settings.allow_ttl, SECOND, [SECOND, 30 * MINUTE], 5 * MINUTE)?;
        let deny_ttl = duration(settings.deny_ttl, SECOND, [SECOND, 30 * MINUTE], 30 * SECOND)?;
        Ok(Self {
            remote: RemoteWebhook::load(clients, &settings.kube_config_file)?,
            retry: RetryPolicy {
                attempt_timeout: Duration::from_secs(30),
                initial_backoff: backoff,
                retry_all_errors: false,
            },
            ttls: [allow_ttl, deny_ttl],
            default_allow: settings.default_allow,
            cache: LookupCache::new(MAX_CACHED),
        })
    }

    /// Returns the backend's decision on these images.
    async fn review(&self, spec: &Value, attributes: &Attributes<'_>) -> Result<ReviewStatus, String> {
        let key = digest(&spec.to_string());
        if let Some(response) = self.cache.get(&key) {
            return Ok(response);
        }
        let review = json!({
            "kind": "ImageReview",
            "apiVersion": "imagepolicy.k8s.io/v1alpha1",
            "metadata": {},
            "spec": spec,
            "status": {"allowed": false},
        });
        let response: ReviewStatus = self
            .remote
            .review(&review, attributes.context.deadline, &self.retry)
            .await
            .map_err(|error| error.reason)?;
        let [allow_ttl, deny_ttl] = self.ttls;
        self.cache.put(key, response.clone(), if response.allowed { allow_ttl } else { deny_ttl });
        Ok(response)
    }
}

/// A configured duration, checked against upstream's bounds.
fn duration(value: i64, unit: i64, [min, max]: [i64; 2], default: i64) -> Result<Duration, String> {
    let nanoseconds = match value {
        -1 => 0,
        0 => default,
        value => {
            let value = value.saturating_mul(unit);
            if !(min..=max).contains(&value) {
                let [min, max, value] = [min, max, value].map(duration::format);
                return Err(format!("valid value is between {min} and {max}, got {value}"));
            }
            value
        }
    };
    Ok(Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(0)))
}

/// The ImageReview spec for a Pod: its regular and init containers, or its ephemeral containers for that subresource.
fn image_review_spec(attributes: &Attributes<'_>) -> Value {
    let pod = attributes.object();
    let lists = if attributes.subresource.is_empty() {
        &["containers", "initContainers"][..]
    } else {
        &["ephemeralContainers"][..]
    };
    let images = lists.iter().flat_map(|list| items(&pod["spec"][*list])).map(|container| text(container, "image"));
    let containers: Vec<Value> =
        images.map(|image| if image.is_empty() { json!({}) } else { json!({"image": image}) }).collect();
    let annotations = tree::map(pod, &["metadata", "annotations"]).into_iter().flatten();
    let annotations = annotations.filter(|(key, _)| key.contains(FORWARDED_ANNOTATIONS));
    let annotations: Map<String, Value> = annotations.map(|(key, value)| (key.clone(), value.clone())).collect();
    let mut spec = Map::new();
    if !containers.is_empty() {
        spec.insert("containers".to_owned(), json!(containers));
    }
    if !annotations.is_empty() {
        spec.insert("annotations".to_owned(), annotations.into());
    }
    spec.insert("namespace".to_owned(), json!(attributes.namespace));
    spec.into()
}

#[async_trait]
impl Plugin for ImagePolicyWebhook {
    fn name(&self) -> &'static str {
        "ImagePolicyWebhook"
    }

    fn configure(&mut self, configuration: Option<Value>) -> Result<(), String> {
        let document = configuration.ok_or("no config specified")?;
        let File { image_policy } = serde_json::from_value(document).map_err(|error| error.to_string())?;
        self.backend = Some(ImageBackend::new(&image_policy, &self.clients)?);
        Ok(())
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let is_write = matches!(attributes.operation, Operation::Create | Operation::Update);
        let is_pod = attributes.is_resource("", "pods") || attributes.is_subresource("", "pods", "ephemeralcontainers");
        let Some(backend) = self.backend.as_ref().filter(|_| is_write && is_pod) else { return Ok(()) };
        let context = attributes.context;
        let response = match backend.review(&image_review_spec(attributes), attributes).await {
            Ok(response) => response,
            Err(reason) if backend.default_allow => {
                tracing::warn!(%reason, "image policy webhook failed; admitting the Pod");
                context.add_audit_annotation(&format!("{ANNOTATION_PREFIX}failed-open"), "true");
                return Ok(());
            }
            Err(reason) => return Err(attributes.forbidden(reason)),
        };
        for (key, value) in &response.audit_annotations {
            context.add_audit_annotation(&format!("{ANNOTATION_PREFIX}{key}"), value);
        }
        match (response.allowed, response.reason.as_str()) {
            (true, _) => Ok(()),
            (false, "") => Err(attributes.forbidden("one or more images rejected by webhook backend")),
            (false, reason) => {
                Err(attributes.forbidden(format!("image policy webhook backend denied one or more images: {reason}")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU16, Ordering};

    use super::*;
    use crate::admission::testing::Write;
    use crate::auth::testing::Objects;
    use crate::webhooks::testing::TestWebhook;

    /// A backend that denies `bad` images and otherwise responds with this code.
    async fn server(code: Arc<AtomicU16>) -> TestWebhook {
        TestWebhook::start(move |review| {
            let mut images = items(&review["spec"]["containers"]).map(|container| text(container, "image"));
            let allowed = !images.any(|image| image == "bad");
            let reason = if allowed { "" } else { "not allowed" };
            let status = json!({"allowed": allowed, "reason": reason, "auditAnnotations": {"test": "yes"}});
            let response =
                json!({"apiVersion": "imagepolicy.k8s.io/v1alpha1", "kind": "ImageReview", "status": status});
            (code.load(Ordering::Relaxed), response)
        })
        .await
    }

    fn plugin(server: &TestWebhook, overrides: Value) -> Result<ImagePolicyWebhook, String> {
        let mut plugin = ImagePolicyWebhook::new(Clients::new(Objects::new(Vec::new())));
        let mut settings = json!({"kubeConfigFile": server.kubeconfig(), "retryBackoff": 1});
        settings.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
        plugin.configure(Some(json!({"imagePolicy": settings}))).map(|()| plugin)
    }

    fn pod(list: &str, images: &[&str]) -> Value {
        let containers: Vec<Value> = images.iter().map(|image| json!({"name": "c", "image": image})).collect();
        let annotations = json!({"my.image-policy.k8s.io/test": "test", "other": "x"});
        json!({"metadata": {"name": "p", "annotations": annotations}, "spec": {list: containers}})
    }

    /// Based on upstream's `TestContainerCombinations`, `TestWebhookCache` and `TestAnnotationFiltering`.
    #[tokio::test]
    async fn webhook_allows_or_denies_images() {
        let code = Arc::new(AtomicU16::new(200));
        let server = server(code.clone()).await;
        let plugin = plugin(&server, json!({})).unwrap();
        let create = |pod: Value| Write::create("", "pods", pod);
        create(pod("containers", &["good", "fine"])).validate(&plugin).await.unwrap();
        let spec = json!({
            "containers": [{"image": "good"}, {"image": "fine"}], "namespace": "new",
            "annotations": {"my.image-policy.k8s.io/test": "test"},
        });
        let review = json!({
            "kind": "ImageReview", "apiVersion": "imagepolicy.k8s.io/v1alpha1", "metadata": {}, "spec": spec,
            "status": {"allowed": false},
        });
        assert_eq!(server.received(), [review]);
        let rejected = create(pod("initContainers", &["good", "bad"])).validate(&plugin).await.unwrap_err();
        let reason = "pods \"p\" is forbidden: image policy webhook backend denied one or more images: not allowed";
        assert_eq!((rejected.code, rejected.message.as_str()), (403, reason));
        // Ephemeral containers are reviewed separately.
        create(pod("ephemeralContainers", &["bad"])).validate(&plugin).await.unwrap();
        let add_ephemeral = |pod: Value| Write::update("", "pods", pod.clone(), pod).subresource("ephemeralcontainers");
        assert!(add_ephemeral(pod("ephemeralContainers", &["bad"])).validate(&plugin).await.is_err());
        // Responses are cached; errors are not.
        code.store(403, Ordering::Relaxed);
        create(pod("containers", &["good", "fine"])).validate(&plugin).await.unwrap();
        assert!(create(pod("containers", &["other"])).validate(&plugin).await.is_err());
        code.store(200, Ordering::Relaxed);
        create(pod("containers", &["other"])).validate(&plugin).await.unwrap();
    }

    /// Based on upstream's `TestDefaultAllow`.
    #[tokio::test]
    async fn default_allow_applies_when_the_webhook_fails() {
        let server = server(Arc::new(AtomicU16::new(500))).await;
        for default_allow in [true, false] {
            let plugin = plugin(&server, json!({"defaultAllow": default_allow})).unwrap();
            let mut write = Write::create("", "pods", pod("containers", &["bad"]));
            let result = plugin.validate(&write.attributes()).await;
            assert_eq!(result.is_ok(), default_allow, "{result:?}");
            let failed_open = ("imagepolicywebhook.image-policy.k8s.io/failed-open".to_owned(), "true".to_owned());
            assert_eq!(write.context.audit_annotations().contains(&failed_open), default_allow);
        }
    }

    /// The cases of upstream's `TestConfigNormalization`.
    #[tokio::test]
    async fn durations_are_bounded() {
        let server = server(Arc::new(AtomicU16::new(200))).await;
        let ttls = |overrides: Value| {
            plugin(&server, overrides).map(|plugin| plugin.backend.unwrap().ttls.map(|ttl| ttl.as_secs()))
        };
        assert_eq!(ttls(json!({"allowTTL": 0, "denyTTL": -1})).unwrap(), [300, 0]);
        assert_eq!(ttls(json!({"allowTTL": 1800, "denyTTL": 1})).unwrap(), [1800, 1]);
        let reason = "valid value is between 1s and 30m0s, got 30m1s";
        assert_eq!(ttls(json!({"denyTTL": 1801})).unwrap_err(), reason);
        let mut plugin = ImagePolicyWebhook::new(Clients::new(Objects::new(Vec::new())));
        assert_eq!(plugin.configure(None).unwrap_err(), "no config specified");
    }
}
