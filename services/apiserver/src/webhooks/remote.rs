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
const TRIES: usize = 5;
/// The backoff factor and the jitter.
const GROWTH: f64 = 1.5;
const CHANCE: f64 = 0.2;
/// The maximum backoff.
const LONGEST: Duration = Duration::from_secs(3600);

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
        identities.towards(&target)?;
        Ok(Self { clients: clients.identified(identities), target })
    }

    /// Posts a body, retrying until there is a response or the attempts are exhausted.
    pub(crate) async fn ask(&self, body: Bytes, deadline: Instant, patience: &RetryPolicy) -> Result<Bytes, String> {
        let mut backoff = Backoff::new(patience.pause, LONGEST).with_factor(GROWTH).with_jitter(CHANCE);
        for _ in 1..TRIES {
            let Failure { why, passes } = match self.once(&body, deadline, patience).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            let next = Instant::now() + backoff.wait();
            if !(passes || patience.always) || next >= deadline {
                return Err(why);
            }
            sleep_until(next).await;
        }
        self.once(&body, deadline, patience).await.map_err(|failure| failure.why)
    }

    async fn once(&self, body: &Bytes, deadline: Instant, patience: &RetryPolicy) -> Result<Bytes, Failure> {
        let until = deadline.min(Instant::now() + patience.once);
        self.clients.answer(&self.target, body.clone(), until, true).await
    }
}

/// Parses the `status` of a webhook's response to a review of this kind. Null counts as absent, as it does in Go.
pub(crate) fn verdict<T: DeserializeOwned>(kind: &str, body: &[u8]) -> Result<T, String> {
    let answer: Value = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    let is_another = answer["kind"].as_str().is_some_and(|found| !found.is_empty() && found != kind);
    if !answer.is_object() || is_another {
        return Err(format!("the answer is no {kind}"));
    }
    let mut answer = merge::apply(&json!({}), &answer).map_err(|error| error.to_string())?;
    let status = answer.get_mut("status").map_or_else(|| json!({}), Value::take);
    serde_json::from_value(status).map_err(|error| error.to_string())
}

fn target(cluster: Cluster, base: &Path) -> Result<Target, String> {
    if !cluster.proxy_url.is_empty() {
        return Err("\"proxy-url\" is not supported towards webhooks".to_owned());
    }
    let authorities = either(&cluster.certificate_authority_data, &cluster.certificate_authority, base)?;
    let name = Some(cluster.tls_server_name).filter(|name| !name.is_empty());
    let manner = ConnectionOptions { plain: false, unverified: cluster.insecure_skip_tls_verify, name };
    Target::of_server(&cluster.server, authorities.unwrap_or_default(), manner)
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
    fn the_current_context_says_which_server() {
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
    fn a_verdict_is_that_of_its_review() {
        #[derive(Debug, Default, PartialEq, Deserialize)]
        #[serde(default)]
        struct Status {
            allowed: bool,
            reason: String,
        }
        let read = |answer: Value| verdict::<Status>("SubjectAccessReview", answer.to_string().as_bytes());
        let yes = || Status { allowed: true, ..Status::default() };
        let said = json!({"allowed": true, "reason": null});
        assert_eq!(read(json!({"kind": "SubjectAccessReview", "status": said})), Ok(yes()));
        assert_eq!(read(json!({"status": said})), Ok(yes()));
        assert_eq!(read(json!({"status": null})), Ok(Status::default()));
        for wrong in
            [json!({"kind": "TokenReview", "status": said}), json!({"status": "Failure"}), json!([]), json!(null)]
        {
            assert!(read(wrong.clone()).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn it_is_tried_five_times_at_most() {
        let patience = RetryPolicy { once: Duration::from_secs(30), pause: Duration::from_millis(1), always: false };
        for (code, always, well_after, calls) in
            [(500, false, 2, 3), (500, false, 9, 5), (400, false, 2, 1), (400, true, 2, 3)]
        {
            let asked = AtomicUsize::new(0);
            let answer = move |_: &Value| {
                let is_well = asked.fetch_add(1, Ordering::Relaxed) >= well_after;
                (if is_well { 200 } else { code }, json!("well"))
            };
            let server = Loopback::start(answer).await;
            let remote = Remote::load(&clients(), &server.kubeconfig()).unwrap();
            let deadline = Instant::now() + Duration::from_secs(60);
            let answer = remote.ask("{}".into(), deadline, &RetryPolicy { always, ..patience }).await;
            assert_eq!((answer.is_ok(), server.heard().len()), (calls == 3, calls), "{code}: {answer:?}");
            assert_eq!(server.callers(), vec!["Bearer ours"; calls], "the current context says who we are");
        }
    }
}
