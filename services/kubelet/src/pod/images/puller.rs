//! Pulls images according to their pull policy, with credentials and backoff.

use super::keyring::{Credential, Keyring, repository};
use super::node_logins::NodeLogins;
use super::queue::{Pull, Queue};
use super::records::Records;
use crate::api::{Events, Objects};
use crate::cri::Cri;
use crate::error::Error;
use crate::model::backoff::{Backoffs, go_duration};
use crate::model::failure::{StartError, StartFailure};
use crate::waits::{self, Blocker, Reason};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::jiff::Timestamp;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use trireme_proto::runtime::v1 as pb;

/// The pull backoffs and last errors of one Pod.
#[derive(Debug, Default)]
pub(crate) struct Pulls {
    backoffs: Backoffs,
    last_errors: HashMap<String, String>,
}

/// Pulls images for the whole node, with limited concurrency.
#[derive(Clone)]
pub(crate) struct Puller {
    cri: Cri,
    objects: Arc<dyn Objects>,
    events: Arc<dyn Events>,
    queue: Arc<Queue>,
    node_logins: NodeLogins,
    records: Arc<Records>,
}

fn start_error(reason: &str, message: String, retry: Duration) -> StartError {
    StartError { failure: StartFailure { reason: reason.into(), message }, retry }
}

const RETRY_DELAY: Duration = Duration::from_secs(10);

impl Puller {
    /// At most `parallelism` pulls run in parallel. `records` decide which Pods may use an image that is already
    /// present, and `node_logins` apply to every Pod.
    pub(crate) fn new(
        cri: Cri,
        objects: Arc<dyn Objects>,
        events: Arc<dyn Events>,
        parallelism: usize,
        records: Arc<Records>,
        node_logins: NodeLogins,
    ) -> Self {
        Self { cri, objects, events, queue: Arc::new(Queue::new(parallelism)), node_logins, records }
    }

    /// Ensures that a container's image is present, according to its pull policy.
    pub(crate) async fn ensure(
        &self,
        pod: &Pod,
        container: &Container,
        sandbox: &pb::PodSandboxConfig,
        pulls: &mut Pulls,
    ) -> Result<pb::Image, StartError> {
        let requested = container.image.as_deref().unwrap_or_default();
        let event =
            |warning, reason, message: String| self.events.pod(pod, Some(&container.name), warning, reason, message);
        let image = match with_default_tag(requested) {
            Ok(image) => image,
            Err(error) => {
                let message = format!("Failed to apply default image tag \"{requested}\": {error}");
                event(true, "InspectFailed", message.clone());
                return Err(start_error("InvalidImageName", message, Duration::from_secs(60)));
            }
        };
        let policy = container.image_pull_policy.as_deref().unwrap_or(if image.ends_with(":latest") {
            "Always"
        } else {
            "IfNotPresent"
        });
        let never_pull_error = || {
            // The same message for an image that the Pod may not use, so as not to reveal that it is present.
            let message = format!("Container image \"{requested}\" is not present with pull policy of Never");
            event(true, "ErrImageNeverPull", message.clone());
            Err(start_error("ErrImageNeverPull", message, RETRY_DELAY))
        };
        let mut credentials = None;
        if policy != "Always" {
            match self.cri.image_status(&image).await {
                Ok(Some(present)) => {
                    let available = self.credentials(pod, &image).await;
                    let must_pull = self.records.must_pull(requested, &present.id, || available.clone());
                    credentials = Some(available);
                    if must_pull && policy == "Never" {
                        return never_pull_error();
                    }
                    if must_pull {
                        return self.pull(pod, container, (requested, &image), sandbox, pulls, credentials).await;
                    }
                    event(
                        false,
                        "Pulled",
                        format!(
                            "Container image \"{requested}\" already present on machine and can be accessed by the pod"
                        ),
                    );
                    return Ok(present);
                }
                Ok(None) if policy == "Never" => return never_pull_error(),
                Ok(None) => {}
                Err(error) => {
                    let message = format!("Failed to inspect image \"{requested}\": {error}");
                    event(true, "InspectFailed", message.clone());
                    return Err(start_error("ImageInspectError", message, RETRY_DELAY));
                }
            }
        }
        self.pull(pod, container, (requested, &image), sandbox, pulls, credentials).await
    }

    /// Returns the `ImagePullBackOff` error if the image is in backoff. `is_reported` suppresses the event.
    pub(crate) fn check_backoff(
        &self,
        pod: &Pod,
        container: &Container,
        pulls: &Pulls,
        is_reported: bool,
    ) -> Option<StartError> {
        let requested = container.image.as_deref().unwrap_or_default();
        let backoff = pulls.backoffs.check_since_failure(requested, Timestamp::now()).err()?;
        let mut message = format!("Back-off pulling image \"{requested}\"");
        if !is_reported {
            self.events.pod(pod, Some(&container.name), false, "BackOff", message.clone());
        }
        if let Some(last) = pulls.last_errors.get(requested) {
            message = format!("{message}: {last}");
        }
        Some(start_error("ImagePullBackOff", message, backoff.left))
    }

    async fn pull(
        &self,
        pod: &Pod,
        container: &Container,
        (requested, image): (&str, &str),
        sandbox: &pb::PodSandboxConfig,
        pulls: &mut Pulls,
        credentials: Option<Vec<Credential>>,
    ) -> Result<pb::Image, StartError> {
        let event =
            |warning, reason, message: String| self.events.pod(pod, Some(&container.name), warning, reason, message);
        let credentials = match credentials {
            Some(available) => available,
            None => self.credentials(pod, image).await,
        };
        if let Err(error) = self.records.record_pull_intent(requested) {
            let message = format!("Failed to record image pull intent for container image \"{requested}\": {error}");
            return Err(start_error("ErrImagePull", message, RETRY_DELAY));
        }
        event(false, "Pulling", format!("Pulling image \"{requested}\""));
        let queued = Instant::now();
        let pull = async {
            let own = Pull { namespace: crate::model::view::namespace(pod).to_owned(), image: requested.to_owned() };
            let turn =
                self.queue.wait(own.clone(), |ahead| event(false, "PullQueued", queued_message(&own, ahead))).await;
            if turn.has_waited {
                event(false, "Pulling", format!("Pulling image \"{requested}\""));
            }

            let started = Instant::now();
            (started, self.try_credentials(image, credentials, sandbox).await)
        };
        let blocker = Blocker::of_container(Reason::ImagePull, container, format!("pulling image \"{requested}\""));
        let (started, pulled) = waits::during(blocker, pull).await;
        match pulled {
            Ok((pulled, credential)) => {
                waits::resolve(Reason::ImagePull, SystemTime::now());
                self.records.pulled(requested, &pulled.id, credential.as_ref());
                pulls.backoffs.reset(requested);
                pulls.last_errors.remove(requested);
                let millis = |since: Instant| go_duration(Duration::from_millis(since.elapsed().as_millis() as u64));
                let (took, total) = (millis(started), millis(queued));
                event(
                    false,
                    "Pulled",
                    format!(
                        "Successfully pulled image \"{requested}\" in {took} ({total} including waiting). Image size: {} bytes.",
                        pulled.size
                    ),
                );
                Ok(pulled)
            }
            Err(error) => {
                self.records.failed(requested);
                event(true, "Failed", format!("Failed to pull image \"{requested}\": {}", error.message_with_code()));
                pulls.backoffs.next(requested, Timestamp::now());
                let (reason, message) = classify(requested, &error);
                pulls.last_errors.insert(requested.to_owned(), format!("{reason}: {message}"));
                // The next sync changes the reason to `ImagePullBackOff`.
                Err(start_error(reason, message, Duration::from_secs(3)))
            }
        }
    }

    /// Tries each credential in turn, or pulls anonymously if there is none. Also returns the one that worked.
    async fn try_credentials(
        &self,
        image: &str,
        credentials: Vec<Credential>,
        sandbox: &pb::PodSandboxConfig,
    ) -> Result<(pb::Image, Option<Credential>), Error> {
        let attempts: Vec<Option<Credential>> = match credentials.is_empty() {
            true => vec![None],
            false => credentials.into_iter().map(Some).collect(),
        };
        let mut errors: Vec<Error> = Vec::new();
        for credential in attempts {
            match self.cri.pull_image(image, credential.as_ref().map(Credential::auth), sandbox.clone()).await {
                Ok(reference) => {
                    let status = self.cri.image_status(&reference).await?;
                    return Ok((status.unwrap_or(pb::Image { id: reference, ..Default::default() }), credential));
                }
                Err(error) if errors.iter().any(|other| other.to_string() == error.to_string()) => {}
                Err(error) => errors.push(error),
            }
        }
        if errors.len() > 1 {
            let texts: Vec<String> = errors.iter().map(Error::message_with_code).collect();
            return Err(Error::Pod(format!("[{}]", texts.join(", "))));
        }
        Err(errors.pop().unwrap_or(Error::Cancelled))
    }

    /// The credentials for an image: first those in the Pod's pull Secrets, then the node's.
    async fn credentials(&self, pod: &Pod, image: &str) -> Vec<Credential> {
        let names = crate::model::view::spec(pod).image_pull_secrets.as_deref().unwrap_or_default();
        let (mut keyring, mut missing) = (Keyring::default(), Vec::new());
        for reference in names.iter().filter(|reference| !reference.name.is_empty()) {
            match self.objects.secret(crate::model::view::namespace(pod), &reference.name).await {
                Ok(secret) => {
                    if let Err(error) = keyring.add(&secret) {
                        tracing::info!(error, secret = reference.name, "failed to parse pull secret");
                    }
                }
                Err(error) => {
                    tracing::info!(%error, secret = reference.name, "unable to retrieve pull secret");
                    missing.push(reference.name.as_str());
                }
            }
        }
        if !missing.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                missing.join(", ")
            );
            self.events.pod(pod, None, true, "FailedToRetrieveImagePullSecret", message);
        }
        let repository = repository(image);
        let mut credentials = keyring.lookup(&repository);
        credentials.extend(self.node_logins.lookup(&repository).await);
        credentials
    }
}

/// The images of another namespace are not this Pod's business.
fn queued_message(own: &Pull, ahead: &Pull) -> String {
    let other = if ahead.namespace == own.namespace { &ahead.image } else { "an image of another namespace" };
    format!("The pull of image \"{}\" waits for that of {other}", own.image)
}

fn classify(image: &str, error: &Error) -> (&'static str, String) {
    let text = error.to_string();
    for (prefix, description) in [
        ("RegistryUnavailable", "the registry is unavailable"),
        ("SignatureValidationFailed", "the signature validation failed"),
    ] {
        if let Some(rest) = text.strip_prefix(prefix) {
            return (prefix, format!("image pull failed for {image} because {description}{rest}"));
        }
    }
    ("ErrImagePull", error.message_with_code())
}

/// A name without tag or digest means `latest`.
fn with_default_tag(image: &str) -> Result<String, &'static str> {
    const INVALID: &str = "couldn't parse image name: invalid reference format";
    if image.is_empty() || image.trim() != image || image.contains(char::is_whitespace) {
        return Err(INVALID);
    }
    if let Some((name, digest)) = image.split_once('@') {
        return if name.is_empty() || !digest.contains(':') { Err(INVALID) } else { Ok(image.to_owned()) };
    }
    let (path, last) = image.rsplit_once('/').map_or(("", image), |(path, last)| (path, last));
    let (name, tag) = last.split_once(':').map_or((last, None), |(name, tag)| (name, Some(tag)));
    let is_lowercase = |text: &str| !text.chars().any(char::is_uppercase);
    let is_path_valid = path.split('/').skip(usize::from(path.contains(['.', ':']))).all(is_lowercase);
    if name.is_empty() || !is_lowercase(name) || !is_path_valid || tag == Some("") {
        return Err(INVALID);
    }
    Ok(match tag {
        Some(_) => image.to_owned(),
        None => format!("{image}:latest"),
    })
}

impl std::fmt::Debug for Puller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Puller").field("queue", &self.queue).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_tags() {
        for (image, expected) in [
            ("busybox", Ok("busybox:latest")),
            ("busybox:1", Ok("busybox:1")),
            ("localhost:5000/a/b", Ok("localhost:5000/a/b:latest")),
            ("a@sha256:0123", Ok("a@sha256:0123")),
            ("", Err(())),
            ("A", Err(())),
            ("a b", Err(())),
            ("a:", Err(())),
        ] {
            assert_eq!(with_default_tag(image).map_err(|_| ()), expected.map(str::to_owned), "{image}");
        }
    }
}
