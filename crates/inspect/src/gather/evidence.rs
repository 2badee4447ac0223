//! Fetches the evidence that the rules request.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};
use trireme_diagnosis::{Facts, Need, Object, Outcome};
use trireme_machinery::time;

use super::lists::{self, ListEnd, PAGES};
use super::recorded;
use crate::access::{Api, RequestBody, Resource, Resources, escape};
use crate::history::{self, Target};

/// Each round follows the evidence one step further.
const MAX_ROUNDS: usize = 28;
/// The limits of the requests for one object and for a scan, and of those in progress.
pub(super) const BUDGET: usize = 600;
pub(super) const SCAN_BUDGET: usize = 3000;
const CONCURRENCY: usize = 10;
const LOG_QUERY: &str = "timestamps=true&tailLines=60&limitBytes=262144";
const EXCERPT_QUERY: &str = "timestamps=true&limitBytes=16384";
/// So that no Secret's values are read without need.
const METADATA_ONLY: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const RULES_REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
const NO_RECORDER: &str = "the cluster has no recorder";

/// Runs the rules until they request nothing more, or `budget` requests have been made.
pub(super) async fn settle<T>(
    api: &Api,
    resources: &Resources,
    facts: &mut Facts,
    budget: usize,
    rules: impl Fn(&Facts) -> T,
) -> T {
    let mut remaining = budget;
    for _ in 0..MAX_ROUNDS {
        let result = rules(facts);
        let mut needs = Vec::from_iter(facts.take_needs());
        if needs.is_empty() {
            return result;
        }
        // What follows from this round's evidence is closer to a fault, so part of the budget is kept for it.
        let skipped = needs.split_off(needs.len().min(remaining * 2 / 3));
        remaining -= needs.len();
        for need in skipped {
            facts.observe(need, Err(format!("it would take more than {budget} requests")));
        }
        let fetches = stream::iter(needs).map(async |need| (fetch(api, resources, &need).await, need));
        for (result, need) in fetches.buffer_unordered(CONCURRENCY).collect::<Vec<_>>().await {
            facts.observe(need, result);
        }
    }
    rules(facts)
}

async fn fetch(api: &Api, resources: &Resources, need: &Need) -> Result<Value, String> {
    let resource = |kind: &str| resources.by_name(kind).ok_or_else(|| format!("the cluster has no kind {kind}"));
    let from_kubelet = async |endpoint: &str, [node, namespace, pod]: [&String; 3]| {
        let [node, namespace, pod] = [node, namespace, pod].map(|name| escape(name));
        match api.get(&format!("/api/v1/nodes/{node}/proxy/{endpoint}/{namespace}/{pod}")).await {
            Err(Outcome::NotAnApiServer(_)) => Err("its kubelet does not report them".to_owned()),
            response => response.map(|response| response.body).map_err(describe),
        }
    };
    let result = match need {
        Need::Object { kind, namespace, name } => {
            let resource = resource(kind)?;
            if resource.namespaced && namespace.is_empty() || matches!(name.as_str(), "." | "..") {
                return Err("the reference is incomplete".to_owned());
            }
            let is_secret = resource.group.is_empty() && resource.kind == "Secret";
            let accept = if is_secret { METADATA_ONLY } else { "application/json" };
            match api.call(Method::GET, &resource.path(namespace, name), accept, None).await {
                Err(Outcome::Refused(status)) if status.code == 404 => Ok(Value::Null),
                response => response.map(|response| lists::with_kind(response.body, resource).0),
            }
        }
        Need::List { kind, namespace } => match lists::read(api, &resource(kind)?.path(namespace, ""), PAGES).await {
            (objects, ListEnd::Complete) => Ok(objects.into_iter().map(|object| object.0).collect()),
            (_, ListEnd::Truncated) => return Err("there are too many".to_owned()),
            (_, ListEnd::Failed(outcome)) => Err(outcome),
        },
        Need::Log { namespace, pod, container, previous } => {
            let (pod, container) = (resource("pods")?.path(namespace, pod), escape(container));
            api.get_plain(&format!("{pod}/log?container={container}&previous={previous}&{LOG_QUERY}"))
                .await
                .map(Value::from)
        }
        Need::LogSince { namespace, pod, container, since } => {
            let pod = resource("pods")?.path(namespace, pod);
            let query = format!("container={}&sinceTime={}&{EXCERPT_QUERY}", escape(container), time::format(*since));
            api.get_plain(&format!("{pod}/log?{query}")).await.map(Value::from)
        }
        Need::Sockets { node, namespace, pod } => return from_kubelet("sockets", [node, namespace, pod]).await,
        Need::Connections { node, namespace, pod } => return from_kubelet("connections", [node, namespace, pod]).await,
        Need::HelmRelease { namespace, name } => {
            let selector = escape(&format!("owner=helm,name={name}"));
            let path = format!("{}?labelSelector={selector}", resource("secrets")?.path(namespace, ""));
            let list = api.call(Method::GET, &path, METADATA_LIST, None).await;
            let revision = |Object(mut secret)| {
                let mut labels = secret["metadata"]["labels"].take();
                labels["creationTimestamp"] = secret["metadata"]["creationTimestamp"].take();
                labels
            };
            list.map(|list| lists::items(list.body).into_iter().map(revision).collect())
        }
        Need::SecretUrls { namespace, name } => {
            api.get(&resource("secrets")?.path(namespace, name)).await.map(|secret| urls(&secret.body))
        }
        Need::Namesakes { kind, name } => {
            let path = format!("{}?fieldSelector=metadata.name%3D{}", resource(kind)?.path("", ""), escape(name));
            let list = api.call(Method::GET, &path, METADATA_LIST, None).await;
            let namespace = |object: Object| object.0["metadata"]["namespace"].clone();
            list.map(|list| lists::items(list.body).into_iter().map(namespace).collect())
        }
        Need::Permission { namespace, pod, verb, subresource } => {
            let attributes = json!({"namespace": namespace, "name": pod, "verb": verb, "resource": "pods", "subresource": subresource});
            let body = RequestBody::new("application/json", &json!({"spec": {"resourceAttributes": attributes}}));
            let review = api.call(Method::POST, ACCESS_REVIEWS, "application/json", Some(body)).await;
            review.map(|review| review.body["status"]["allowed"].clone())
        }
        Need::Rules { namespace } => {
            let body = RequestBody::new("application/json", &json!({"spec": {"namespace": namespace}}));
            let review = api.call(Method::POST, RULES_REVIEWS, "application/json", Some(body)).await;
            review.map(|review| review.body["status"]["resourceRules"].clone())
        }
        Need::KeysWithNewline { namespace, name } => {
            api.get(&resource("secrets")?.path(namespace, name)).await.map(|secret| keys_with_newline(&secret.body))
        }
        // A check that fails has the status 500, and its reason in the body.
        Need::HealthCheck { name } => api.get_text(&format!("/readyz/{}", escape(name))).await.map(Value::from),
        Need::HasStatus { kind } => Ok(resource(kind)?.subresources.iter().any(|name| name == "status").into()),
        _ => return fetch_recorded(api, resources, need).await,
    };
    result.map_err(describe)
}

async fn fetch_recorded(api: &Api, resources: &Resources, need: &Need) -> Result<Value, String> {
    if !history::has_recorder(resources) {
        return Err(NO_RECORDER.to_owned());
    }
    let resource = |kind: &str| resources.by_name(kind).ok_or_else(|| format!("the cluster has no kind {kind}"));
    let result = match need {
        Need::Requests { user, namespace, since } => recorded::requests(api, user, namespace, *since).await,
        Need::Changed { namespace, since } => recorded::changed(api, resources, namespace, *since).await,
        Need::History { kind, namespace, name } => {
            recorded::changes(api, &target(resource(kind)?, namespace, name)).await
        }
        Need::StatusHistory { kind, namespace, name } => {
            recorded::changes_with_status(api, &target(resource(kind)?, namespace, name)).await
        }
        Need::Version { kind, namespace, name, at } => {
            let resource = resource(kind)?;
            let version = recorded::version(api, &target(resource, namespace, name), *at).await;
            version.map(|version| lists::with_kind(version.unwrap_or_default(), resource).0)
        }
        Need::DeletedPod { namespace, name } => {
            match recorded::deleted(api, &target(resource("pods")?, namespace, name)).await {
                Ok(None) => return Err("it is not recorded".to_owned()),
                result => result.map(Option::unwrap_or_default),
            }
        }
        Need::Waits { trace, pod } => recorded::waits(api, trace, pod).await,
        Need::WebhookCalls { trace } => recorded::webhook_calls(api, trace).await,
        _ => return Err("this release cannot read it".to_owned()),
    };
    result.map_err(|failure| match failure {
        Outcome::Refused(status) if status.code < 500 => describe(Outcome::Refused(status)),
        failure => format!("the recorder is unavailable: {failure}"),
    })
}

fn target<'a>(resource: &Resource, namespace: &'a str, name: &'a str) -> Target<'a> {
    Target::new(resource.name(), if resource.namespaced { namespace } else { "" }, name)
}

/// The values that are URLs, without their credentials, paths and queries. Those go no further than this function.
fn urls(secret: &Value) -> Value {
    let values = secret["data"].as_object().into_iter().flat_map(|data| data.values());
    let reduce = |value: &Value| {
        let value = String::from_utf8(STANDARD.decode(value.as_str()?).ok()?).ok()?;
        let (scheme, rest) = value.trim().split_once("://").filter(|(scheme, _)| scheme.len() < 20)?;
        let authority = rest.rsplit('@').next()?.split(['/', '?']).next()?;
        Some(format!("{scheme}://{authority}"))
    };
    values.filter_map(reduce).collect()
}

/// The values go no further than this function.
fn keys_with_newline(secret: &Value) -> Value {
    let is_line = |value: Vec<u8>| value.iter().position(|byte| *byte == b'\n').is_some_and(|at| at + 1 == value.len());
    let has_newline = |(_, value): &(_, &Value)| STANDARD.decode(value.as_str().unwrap_or_default()).is_ok_and(is_line);
    secret["data"]
        .as_object()
        .into_iter()
        .flatten()
        .filter(has_newline)
        .map(|(key, _): (&String, _)| key.clone())
        .collect()
}

fn describe(outcome: Outcome) -> String {
    match outcome {
        Outcome::Refused(status) if status.code == 403 => "you lack permission".to_owned(),
        outcome => outcome.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hosts_of_a_secrets_urls_are_kept() {
        let [url, password] =
            ["postgres://ann:p@ss/word@db:5432/orders?key=k\n", "hunter2"].map(|it| STANDARD.encode(it));
        assert_eq!(urls(&json!({"data": {"url": url, "password": password}})), json!(["postgres://db:5432"]));
    }
}
