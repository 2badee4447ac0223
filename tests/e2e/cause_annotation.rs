//! A client that opts in reads an object's cause as an annotation, which is never stored, and can continue its trace.

use anyhow::Context as _;
use serde_json::{Value, json};
use tonic::codegen::http;
use trireme_testkit::{Cluster, Collector, Options, Span, poll};

use crate::support::{self, LONG_TIMEOUT};

const ANNOTATION: &str = "tracing.k8s.io/traceparent";
const OPT_IN: &str = "triremeCauses=annotation";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const JSON: &str = "application/json";
const OPERATOR_SPAN: &str = "00f067aa0ba902b7";

/// Sends requests as an ordinary ServiceAccount.
struct Operator {
    client: kube::Client,
    runtime: tokio::runtime::Runtime,
    traceparent: String,
}

impl Operator {
    /// Also creates the Deployment `web`.
    fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        cluster.kubectl("create role operator --verb=* --resource=deployments,deployments/status")?.ok()?;
        cluster.kubectl("create rolebinding operator --role=operator --serviceaccount=default:operator")?.ok()?;
        cluster.kubectl("create deployment web --image=web")?.ok()?;

        let runtime = tokio::runtime::Runtime::new()?;
        let client = runtime.block_on(support::client(cluster))?;
        let operator = Self { client, runtime, traceparent: String::new() };
        poll::until("the operator is authorized", LONG_TIMEOUT, || operator.get(&format!("/web?{OPT_IN}")))?;
        Ok(operator)
    }

    fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.send("GET", path, JSON, &Value::Null)
    }

    /// `path` is relative to the Deployments. Returns the first value of a watch.
    fn send(&self, method: &str, path: &str, content_type: &str, body: &Value) -> anyhow::Result<Value> {
        let request = http::Request::builder()
            .method(method)
            .uri(format!("{DEPLOYMENTS}{path}"))
            .header("content-type", content_type)
            .header("impersonate-user", "system:serviceaccount:default:operator")
            .header("traceparent", &self.traceparent)
            .body(if body.is_null() { Vec::new() } else { serde_json::to_vec(body)? })?;
        let text = self.runtime.block_on(self.client.request_text(request))?;
        Ok(serde_json::from_str(text.lines().next().context("the response is empty")?)?)
    }
}

#[test]
fn only_a_client_that_opts_in_sees_the_annotation_and_no_write_stores_it() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,apiserver"))?;
    let operator = Operator::new(&cluster)?;
    let web = format!("/web?{OPT_IN}");
    let watch = "?watch=true&timeoutSeconds=1";
    let has_annotation = |response: Value| response.to_string().contains(ANNOTATION);

    let mut seen = operator.get(&web)?;
    let annotations = seen["metadata"]["annotations"].clone();
    assert!(annotations[ANNOTATION].as_str().is_some_and(|value| value.starts_with("00-")), "{seen}");
    assert_eq!(operator.get(&format!("?{OPT_IN}"))?["items"][0]["metadata"], seen["metadata"]);
    assert_eq!(operator.get(&format!("{watch}&{OPT_IN}"))?["object"], seen);
    for path in ["/web", "", watch] {
        assert!(!has_annotation(operator.get(path)?), "{path}");
    }

    // Writing back what was read changes nothing, even if the annotations were copied into the template.
    seen["spec"]["template"]["metadata"]["annotations"] = annotations.clone();
    let written = operator.send("PUT", &web, JSON, &seen)?;
    assert_eq!(written["metadata"]["resourceVersion"], seen["metadata"]["resourceVersion"]);

    let metadata = json!({"name": "web", "annotations": annotations});
    let partial = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata});
    let mut copy = seen.clone();
    copy["metadata"] = json!({"name": "copy", "annotations": annotations});
    let json_patch = json!([
        {"op": "test", "path": "/metadata/annotations", "value": annotations},
        {"op": "add", "path": "/metadata/annotations/own", "value": "kept"},
    ]);
    for (method, path, content_type, body) in [
        ("PATCH", web.clone(), "application/json-patch+json", &json_patch),
        ("PATCH", web.clone(), "application/merge-patch+json", &partial),
        ("PATCH", web.clone(), "application/strategic-merge-patch+json", &partial),
        ("PATCH", format!("{web}&fieldManager=operator"), "application/apply-patch+yaml", &partial),
        ("PATCH", format!("/web/status?{OPT_IN}"), "application/merge-patch+json", &partial),
        ("POST", format!("?{OPT_IN}"), JSON, &copy),
    ] {
        operator.send(method, &path, content_type, body).context(content_type)?;
        assert!(!has_annotation(operator.get("")?), "{method} {path} with {content_type}");
    }
    assert_eq!(operator.get("/web")?["metadata"]["annotations"], json!({"own": "kept"}));

    // Another client's annotation of that name is hidden from the operator, and survives its update.
    cluster.kubectl(&format!("annotate deployment/web {ANNOTATION}=stored"))?.ok()?;
    let seen = operator.get(&web)?;
    assert_ne!(seen["metadata"]["annotations"][ANNOTATION], "stored");
    assert_eq!(operator.send("PUT", &web, JSON, &seen)?["metadata"]["annotations"][ANNOTATION], "stored");
    Ok(())
}

#[test]
fn a_service_account_continues_only_the_trace_that_its_write_would_join_anyway() -> anyhow::Result<()> {
    let collector = Collector::start()?;
    let cluster = Cluster::up(Options::new(&format!("--only store,apiserver --otlp {}", collector.url())))?;
    let mut operator = Operator::new(&cluster)?;
    cluster.kubectl("create deployment other --image=web")?.ok()?;
    let trace_of = |name: &str| {
        let object = operator.get(&format!("/{name}?{OPT_IN}"))?;
        let traceparent = object["metadata"]["annotations"][ANNOTATION].as_str().context("no annotation")?;
        anyhow::Ok(traceparent[3..35].to_owned())
    };
    let own = trace_of("web")?;
    let other = trace_of("other")?;

    let mut patch = |trace: &str, subresource: &str, body: Value| {
        operator.traceparent = format!("00-{trace}-{OPERATOR_SPAN}-01");
        let written = operator.send("PATCH", &format!("/web{subresource}"), "application/merge-patch+json", &body)?;
        span_of_write(&collector, &written)
    };
    let continued = patch(&own, "/status", json!({"status": {"replicas": 1}}))?;
    assert_eq!((&continued.trace, continued.parent.as_str()), (&own, OPERATOR_SPAN));

    let forged = patch(&other, "/status", json!({"status": {"replicas": 2}}))?;
    assert_eq!((&forged.trace, &forged.parent), (&own, &continued.attributes["trireme.intent"]));

    let unrelated = patch(&other, "", json!({"spec": {"replicas": 3}}))?;
    assert!(unrelated.parent.is_empty() && unrelated.trace != other, "{unrelated:?}");
    Ok(())
}

fn span_of_write(collector: &Collector, object: &Value) -> anyhow::Result<Span> {
    let revision = object["metadata"]["resourceVersion"].as_str().context("no resourceVersion")?;
    poll::until("the span of the write", LONG_TIMEOUT, || {
        let mut patches = collector.spans().into_iter().filter(|span| span.name.starts_with("PATCH "));
        patches.find(|span| span.attributes.get("k8s.revision").is_some_and(|it| it == revision)).context("no span")
    })
}
