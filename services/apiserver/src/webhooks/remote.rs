//! Calls the server of a kubeconfig's current context, with retries.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};
use trireme_machinery::patch::merge;
use trireme_service::Backoff;

use super::client::Failure;
use super::kubeconfig::{self, Cluster, Context, File, either};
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
pub(crate) struct Remote {
    clients: Clients,
    target: Target,
}

/// The timeout and retry settings of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryPolicy {
    /// The timeout of one attempt.
    pub(crate) once: Duration,
    /// The backoff after the first attempt.
    pub(crate) pause: Duration,
    /// Whether every error is retried, not only transient ones.
    pub(crate) always: bool,
}

// === impl Remote ===

impl Remote {
    /// Reads a kubeconfig, using its current context.
    pub(crate) fn load(clients: &Clients, path: &Path) -> Result<Self, String> {
        kubeconfig::load(path, |file, base| Self::of(clients, file, base))
    }

    fn of(clients: &Clients, file: File, base: PathBuf) -> Result<Self, String> {
        let File { clusters, users, contexts, current_context } = file;
        let context = match current_context.as_str() {
            "" => Context::default(),
            name => {
                let found = contexts.into_iter().find(|named| named.name == name);
                found.map(|named| named.context).ok_or_else(|| format!("context {name:?} does not exist"))?
            }
        };
        let cluster = clusters.into_iter().find(|named| named.name == context.cluster);
        let cluster = cluster.map(|named| named.cluster).filter(|cluster| !cluster.server.is_empty());
        let cluster = cluster.ok_or("invalid configuration: its current context names no server")?;
        let user = match users.into_iter().find(|named| named.name == context.user) {
            Some(named) => named.user,
            None if context.user.is_empty() => Default::default(),
            None => return Err(format!("user {:?} does not exist", context.user)),
        };
        let target = target(cluster, &base)?;
        let identities = Identities::only(user, base);
        // Report missing files now.
        identities.for_target(&target)?;
        Ok(Self { clients: clients.identified(identities), target })
    }

    /// Posts a body, retrying until there is a response or the attempts are exhausted.
    pub(crate) async fn call(&self, body: Bytes, deadline: Instant, retry: &RetryPolicy) -> Result<Bytes, String> {
        let mut backoff = Backoff::new(retry.pause, MAX_BACKOFF).with_factor(BACKOFF_FACTOR).with_jitter(JITTER);
        for _ in 1..MAX_ATTEMPTS {
            let Failure { reason, retryable } = match self.once(&body, deadline, retry).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            let next = Instant::now() + backoff.wait();
            if !(retryable || retry.always) || next >= deadline {
                return Err(reason);
            }
            sleep_until(next).await;
        }
        self.once(&body, deadline, retry).await.map_err(|failure| failure.reason)
    }

    async fn once(&self, body: &Bytes, deadline: Instant, retry: &RetryPolicy) -> Result<Bytes, Failure> {
        let until = deadline.min(Instant::now() + retry.once);
        self.clients.post_raw(&self.target, body.clone(), until, true).await
    }
}

/// Parses the `status` of a webhook's response to a review of this kind. Null counts as absent, as it does in Go.
pub(crate) fn verdict<T: DeserializeOwned>(kind: &str, body: &[u8]) -> Result<T, String> {
    let response: Value = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    let is_another = response["kind"].as_str().is_some_and(|found| !found.is_empty() && found != kind);
    if !response.is_object() || is_another {
        return Err(format!("the response is not a {kind}"));
    }
    let mut response = merge::apply(&json!({}), &response).map_err(|error| error.to_string())?;
    let status = response.get_mut("status").map_or_else(|| json!({}), Value::take);
    serde_json::from_value(status).map_err(|error| error.to_string())
}

fn target(cluster: Cluster, base: &Path) -> Result<Target, String> {
    if !cluster.proxy_url.is_empty() {
        return Err("\"proxy-url\" is not supported for webhooks".to_owned());
    }
    let authorities = either(&cluster.certificate_authority_data, &cluster.certificate_authority, base)?;
    let name = Some(cluster.tls_server_name).filter(|name| !name.is_empty());
    let connection = ConnectionOptions { plain: false, unverified: cluster.insecure_skip_tls_verify, name };
    Target::of_server(&cluster.server, authorities.unwrap_or_default(), connection)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use serde::Deserialize;

    use super::*;
    use crate::auth::testing::Objects;
    use crate::webhooks::testing::Loopback;

    fn clients() -> Clients {
        Clients::new(Objects::of(Vec::new()))
    }

    /// The cases of upstream's `TestNewFromConfig`.
    #[test]
    fn current_context_selects_the_server() {
        let cluster = |name: &str, authority: &str| {
            let server = format!("https://{name}.example.com");
            json!({"name": name, "cluster": {"server": server, "certificate-authority": authority}})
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
            Remote::of(&clients(), file, PathBuf::new()).map(|remote| remote.target.origin)
        };
        assert!(load(&[&good], None).unwrap_err().contains("names no server"));
        assert!(load(&[&good, &bad], None).is_err());
        assert_eq!(load(&[&bad, &good], Some("good")).unwrap(), "https://good.example.com");
        assert!(load(&[&bad, &good], Some("bad")).unwrap_err().starts_with("a bad certificate path: "));
    }

    #[test]
    fn verdict_must_match_the_review_kind() {
        #[derive(Debug, Default, PartialEq, Deserialize)]
        #[serde(default)]
        struct Status {
            allowed: bool,
            reason: String,
        }
        let read = |response: Value| verdict::<Status>("SubjectAccessReview", response.to_string().as_bytes());
        let yes = || Status { allowed: true, ..Status::default() };
        let message = json!({"allowed": true, "reason": null});
        assert_eq!(read(json!({"kind": "SubjectAccessReview", "status": message})), Ok(yes()));
        assert_eq!(read(json!({"status": message})), Ok(yes()));
        assert_eq!(read(json!({"status": null})), Ok(Status::default()));
        for wrong in
            [json!({"kind": "TokenReview", "status": message}), json!({"status": "Failure"}), json!([]), json!(null)]
        {
            assert!(read(wrong.clone()).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn makes_at_most_five_attempts() {
        let retry = RetryPolicy { once: Duration::from_secs(30), pause: Duration::from_millis(1), always: false };
        for (code, always, healthy_after, calls) in
            [(500, false, 2, 3), (500, false, 9, 5), (400, false, 2, 1), (400, true, 2, 3)]
        {
            let requested = AtomicUsize::new(0);
            let response = move |_: &Value| {
                let is_healthy = requested.fetch_add(1, Ordering::Relaxed) >= healthy_after;
                (if is_healthy { 200 } else { code }, json!("well"))
            };
            let server = Loopback::start(response).await;
            let remote = Remote::load(&clients(), &server.kubeconfig()).unwrap();
            let deadline = Instant::now() + Duration::from_secs(60);
            let response = remote.call("{}".into(), deadline, &RetryPolicy { always, ..retry }).await;
            assert_eq!((response.is_ok(), server.received().len()), (calls == 3, calls), "{code}: {response:?}");
            assert_eq!(server.callers(), vec!["Bearer ours"; calls], "the current context selects the user");
        }
    }
}
