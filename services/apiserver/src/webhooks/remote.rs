//! Calls the server of a kubeconfig's current context, with retries.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};
use trireme_machinery::meta;
use trireme_service::Backoff;

use super::client::CallError;
use super::kubeconfig::{self, Cluster, Context, File, load_data_or_file};
use super::response::Response;
use super::target::ConnectionOptions;
use super::{Clients, Identities, Target};

/// The maximum number of attempts.
const MAX_ATTEMPTS: usize = 5;
/// The backoff factor and the jitter.
const BACKOFF_FACTOR: f32 = 1.5;
const JITTER: f64 = 0.2;
/// The maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(3600);

/// A webhook server configured by a kubeconfig. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RemoteWebhook {
    clients: Clients,
    target: Target,
}

/// The timeout and retry settings of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryPolicy {
    /// The timeout of one attempt.
    pub(crate) attempt_timeout: Duration,
    /// The backoff after the first attempt.
    pub(crate) initial_backoff: Duration,
    /// Whether every error is retried, not only transient ones.
    pub(crate) retry_all_errors: bool,
}

/// A review whose response is in its `status`.
#[derive(Deserialize)]
struct StatusReview<T> {
    #[serde(default)]
    status: T,
}

// === impl RemoteWebhook ===

impl RemoteWebhook {
    /// Reads a kubeconfig, using its current context.
    pub(crate) fn load(clients: &Clients, path: &Path) -> Result<Self, String> {
        kubeconfig::load(path, |file, base| Self::from_kubeconfig(clients, file, base))
    }

    fn from_kubeconfig(clients: &Clients, file: File, base: PathBuf) -> Result<Self, String> {
        let File { clusters, users, contexts, current_context } = file;
        let context = match current_context.as_str() {
            "" => Context::default(),
            name => {
                let found = contexts.into_iter().find(|entry| entry.name == name);
                found.map(|entry| entry.context).ok_or_else(|| format!("context {name:?} does not exist"))?
            }
        };
        let cluster = clusters.into_iter().find(|entry| entry.name == context.cluster);
        let cluster = cluster.map(|entry| entry.cluster).filter(|cluster| !cluster.server.is_empty());
        let cluster = cluster.ok_or("invalid configuration: its current context names no server")?;
        let user = match users.into_iter().find(|entry| entry.name == context.user) {
            Some(entry) => entry.user,
            None if context.user.is_empty() => Default::default(),
            None => return Err(format!("user {:?} does not exist", context.user)),
        };
        let target = cluster_target(cluster, &base)?;
        let identities = Identities::single_user(user, base);
        // Report missing files now.
        identities.for_target(&target)?;
        Ok(Self { clients: clients.with_identities(identities), target })
    }

    /// Posts a review, and returns the `status` of the response.
    pub(crate) async fn review<T: DeserializeOwned + Default>(
        &self,
        review: &Value,
        deadline: Instant,
        retry: &RetryPolicy,
    ) -> Result<T, CallError> {
        let response = self.call(review.to_string().into(), deadline, retry).await?;
        Ok(response.decode::<StatusReview<T>>(&meta::gvk(review))?.status)
    }

    /// Posts a body, retrying until there is a response or the attempts are exhausted.
    pub(crate) async fn call(
        &self,
        body: Bytes,
        deadline: Instant,
        retry: &RetryPolicy,
    ) -> Result<Response, CallError> {
        let mut backoff =
            Backoff::new(retry.initial_backoff, MAX_BACKOFF).with_factor(BACKOFF_FACTOR).with_jitter(JITTER);
        for _ in 1..MAX_ATTEMPTS {
            let error = match self.attempt(&body, deadline, retry).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let next = Instant::now() + backoff.next_delay();
            if !(error.retryable || retry.retry_all_errors) || next >= deadline {
                return Err(error);
            }
            sleep_until(next).await;
        }
        self.attempt(&body, deadline, retry).await
    }

    async fn attempt(&self, body: &Bytes, deadline: Instant, retry: &RetryPolicy) -> Result<Response, CallError> {
        let attempt_deadline = deadline.min(Instant::now() + retry.attempt_timeout);
        self.clients.post_raw(&self.target, body.clone(), attempt_deadline).await
    }
}

fn cluster_target(cluster: Cluster, base: &Path) -> Result<Target, String> {
    if !cluster.proxy_url.is_empty() {
        return Err("\"proxy-url\" is not supported for webhooks".to_owned());
    }
    let ca_bundle = load_data_or_file(&cluster.certificate_authority_data, &cluster.certificate_authority, base)?;
    let name = Some(cluster.tls_server_name).filter(|name| !name.is_empty());
    let connection = ConnectionOptions {
        plaintext: false,
        insecure_skip_verify: cluster.insecure_skip_tls_verify,
        server_name: name,
    };
    Target::from_server_url(&cluster.server, ca_bundle.unwrap_or_default(), connection)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use serde_json::json;

    use super::*;
    use crate::auth::testing::Objects;
    use crate::webhooks::testing::TestWebhook;

    fn clients() -> Clients {
        Clients::new(Objects::new(Vec::new()))
    }

    /// The cases of upstream's `TestNewFromConfig`.
    #[test]
    fn current_context_selects_the_server() {
        let cluster = |name: &str, ca_path: &str| {
            let server = format!("https://{name}.example.com");
            json!({"name": name, "cluster": {"server": server, "certificate-authority": ca_path}})
        };
        let (good, bad) = (cluster("good", ""), cluster("bad", "a bad certificate path"));
        let load = |clusters: &[&Value], context: Option<&str>| {
            let user = json!({"name": "me", "user": {"token": "t"}});
            let mut file = json!({"clusters": clusters, "users": [user]});
            if let Some(cluster) = context {
                file["contexts"] = json!([{"name": "default", "context": {"cluster": cluster, "user": "me"}}]);
                file["current-context"] = json!("default");
            }
            let file = File::parse(file.to_string().as_bytes()).unwrap();
            RemoteWebhook::from_kubeconfig(&clients(), file, PathBuf::new()).map(|remote| remote.target.origin)
        };
        assert!(load(&[&good], None).unwrap_err().contains("names no server"));
        assert!(load(&[&good, &bad], None).is_err());
        assert_eq!(load(&[&bad, &good], Some("good")).unwrap(), "https://good.example.com");
        assert!(load(&[&bad, &good], Some("bad")).unwrap_err().starts_with("a bad certificate path: "));
    }

    #[tokio::test]
    async fn makes_at_most_five_attempts() {
        let retry = RetryPolicy {
            attempt_timeout: Duration::from_secs(30),
            initial_backoff: Duration::from_millis(1),
            retry_all_errors: false,
        };
        for (code, retry_all_errors, healthy_after, calls) in
            [(500, false, 2, 3), (500, false, 9, 5), (400, false, 2, 1), (400, true, 2, 3)]
        {
            let attempts = AtomicUsize::new(0);
            let respond = move |_: &Value| {
                let is_healthy = attempts.fetch_add(1, Ordering::Relaxed) >= healthy_after;
                (if is_healthy { 200 } else { code }, json!("well"))
            };
            let server = TestWebhook::start(respond).await;
            let remote = RemoteWebhook::load(&clients(), &server.kubeconfig()).unwrap();
            let deadline = Instant::now() + Duration::from_secs(60);
            let response = remote.call("{}".into(), deadline, &RetryPolicy { retry_all_errors, ..retry }).await;
            assert_eq!((response.is_ok(), server.received().len()), (calls == 3, calls), "{code}: {response:?}");
            assert_eq!(server.authorizations(), vec!["Bearer ours"; calls], "the current context selects the user");
        }
    }
}
