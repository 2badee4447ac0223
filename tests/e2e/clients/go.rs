//! client-go and controller-runtime, both in the binary `tests/clients/go`.
//!
//! The first Go build takes several minutes.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use serde_json::json;
use trireme_testkit::{Cluster, Collector, Options, Span, kubectl, poll};

use super::{directory, greetings};
use crate::support::{KillOnDrop, LONG_TIMEOUT};

/// Uses client-go as Kubernetes components do: only protobuf in both directions, an informer and leader election.
#[test]
fn client_go_works_with_protobuf_only() -> anyhow::Result<()> {
    let binary = build()?;
    let cluster = Cluster::up(Options::new("--only store,apiserver"))?;
    let mut component = Command::new(binary);
    component.arg("component").arg(cluster.kubeconfig());
    let output = kubectl::run(component, "")?.ok()?;
    ensure!(output.ends_with("ok\n"), "{output}");
    Ok(())
}

/// A manager with its cache, its finalizer and its lease.
#[test]
fn a_controller_runtime_controller_reconciles() -> anyhow::Result<()> {
    let binary = build()?;
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver,controllers --nodes 0"))?;
    cluster.apply(greetings::CRD)?;
    cluster.kubectl("wait --for=condition=Established crd/greetings.clients.trireme.test --timeout=120s")?.ok()?;
    greetings::check_controller(&cluster, || {
        let log = std::fs::File::options().create(true).append(true).open(cluster.state().join("logs/operator.log"))?;
        let mut operator = Command::new(&binary);
        operator.arg("operator").arg(cluster.kubeconfig()).stdout(Stdio::null()).stderr(log);
        Ok(KillOnDrop(operator.spawn()?))
    })
    .map_err(|error| error.context(cluster.log("operator")))
}

/// The operator has the example of the guide, and an ordinary ServiceAccount.
#[test]
fn an_operator_has_its_own_spans_in_the_trace_of_an_apply() -> anyhow::Result<()> {
    let example = include_str!("../../clients/go/tracing.go");
    assert!(example.lines().count() < 40 && include_str!("../../../docs/guides/operators.md").contains(example));

    let binary = build()?;
    let collector = Collector::start()?;
    let cluster = Cluster::up(Options::new(&format!("--only store,apiserver --otlp {}", collector.url())))?;
    cluster.apply(greetings::CRD)?;
    cluster.kubectl("wait --for=condition=Established crd/greetings.clients.trireme.test --timeout=120s")?.ok()?;
    let kubeconfig = operator_kubeconfig(&cluster)?;

    for streams_lists in [true, false] {
        // The cache gets these objects from its list, and the later ones from its watch.
        let listed = format!("listed-{streams_lists}");
        let watched = format!("watched-{streams_lists}");
        apply_greeting(&cluster, &listed)?;

        let log = std::fs::File::create(cluster.state().join("logs/operator.log"))?;
        let mut operator = Command::new(&binary);
        operator.arg("operator").arg(kubeconfig.path()).stdout(Stdio::null()).stderr(log);
        operator.env("KUBE_FEATURE_WatchListClient", streams_lists.to_string());
        operator.env("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url()).env("OTEL_SERVICE_NAME", "greeter");
        let _operator = KillOnDrop(operator.env("OTEL_BSP_SCHEDULE_DELAY", "100").spawn()?);

        let wait = |name| poll::until(name, LONG_TIMEOUT, || check_operator_spans(&collector.spans(), name));
        wait(&listed).with_context(|| cluster.log("operator"))?;
        apply_greeting(&cluster, &watched)?;
        wait(&watched).with_context(|| cluster.log("operator"))?;
    }

    let stored = cluster.kubectl("get greetings,configmaps -o yaml --show-managed-fields")?.ok()?;
    assert!(stored.contains("observedGeneration") && !stored.contains("traceparent"), "{stored}");
    Ok(())
}

/// Applies a Greeting, and a ConfigMap that the operator only observes.
fn apply_greeting(cluster: &Cluster, name: &str) -> anyhow::Result<String> {
    cluster.apply(&format!(
        "{{apiVersion: v1, kind: List, items: [
          {{apiVersion: clients.trireme.test/v1, kind: Greeting, metadata: {{name: {name}}}, spec: {{text: hello}}}},
          {{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}-note}}}}]}}"
    ))
}

/// Checks that the trace of [`apply_greeting`] has the operator's spans, with its writes below them.
fn check_operator_spans(spans: &[Span], name: &str) -> anyhow::Result<()> {
    let is_about_greeting = |span: &&Span| span.attributes.get("k8s.object.name").is_some_and(|it| it == name);
    let mut requests = spans.iter().filter(is_about_greeting);
    let apply = requests.find(|span| span.attributes.contains_key("trireme.part_of")).context("no apply")?;
    let trace = Vec::from_iter(spans.iter().filter(|span| span.trace == apply.trace));

    let observation = format!("observe {name}-note");
    for (parent, child) in [
        ("/greetings", "reconcile greeting"),
        ("reconcile greeting", "/greetings/{name}"),
        ("reconcile greeting", "/configmaps"),
        ("reconcile greeting", "/greetings/{name}/status"),
        ("/configmaps", observation.as_str()),
    ] {
        let parents = Vec::from_iter(trace.iter().filter(|span| span.name.ends_with(parent)).map(|span| &span.id));
        let is_found = trace.iter().any(|span| span.name.ends_with(child) && parents.contains(&&span.parent));
        ensure!(is_found, "no {child} below {parent} in {:?}", Vec::from_iter(trace.iter().map(|span| &span.name)));
    }
    Ok(())
}

/// A kubeconfig with the token of a ServiceAccount that may use only the operator's resources.
fn operator_kubeconfig(cluster: &Cluster) -> anyhow::Result<tempfile::NamedTempFile> {
    for command in [
        "create serviceaccount greeter",
        "create clusterrole greeter --verb=* --resource=greetings,greetings/status,configmaps,leases,events",
        "create clusterrolebinding greeter --clusterrole=greeter --serviceaccount=default:greeter",
    ] {
        cluster.kubectl(command)?.ok()?;
    }
    let token = cluster.kubectl("create token greeter")?.ok()?;
    let mut config = cluster.kubectl("config view --minify --flatten -o json")?.json()?;
    config["users"][0]["user"] = json!({"token": token.trim()});

    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, config.to_string())?;
    Ok(file)
}

#[test]
fn an_operators_envtest_collects_garbage_and_readies_pods() -> anyhow::Result<()> {
    let assets = tempfile::tempdir()?;
    let mut envtest = Command::new(trireme_testkit::trireme_binary()?);
    envtest.args(["envtest", "--nodes=2", "--dir"]).arg(assets.path());
    let (path, binary) = (kubectl::run(envtest, "")?.ok()?, build()?);
    // As `go test ./...` runs two packages.
    let run = || {
        let mut test = Command::new(&binary);
        test.arg("envtest").arg(directory().join("chart/crds")).env("KUBEBUILDER_ASSETS", path.trim());

        // A file, because the servers that a failed run leaves behind would hold a pipe open.
        let log = tempfile::NamedTempFile::new()?;
        let status = test.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?).status()?;
        ensure!(status.success(), "{status}: {}", std::fs::read_to_string(&log)?);
        Ok(())
    };
    std::thread::scope(|scope| {
        let other = scope.spawn(run);
        run().and(other.join().expect("the thread does not panic"))
    })
}

#[test]
fn envtest_overrides_the_assets_of_a_makefile_and_warns_if_it_was_not_used() -> anyhow::Result<()> {
    let binary = build()?;
    let run = |script: &str| {
        let mut envtest = Command::new(trireme_testkit::trireme_binary()?);
        envtest.args(["envtest", "--nodes=2", "--", "sh", "-c", script]).arg(&binary).arg(directory());
        kubectl::run(envtest, "")
    };
    let used = run(r#"KUBEBUILDER_ASSETS=/nonexistent "$0" envtest "$1/chart/crds""#)?;
    assert!(used.code == 0 && !used.stderr.contains("no test started"), "{used:?}");
    let unused = run("exit 7")?;
    assert!(unused.code == 7 && unused.stderr.contains("no test started"), "{unused:?}");
    Ok(())
}

/// Builds the binary, unless it is up to date.
fn build() -> anyhow::Result<PathBuf> {
    let binary = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("go-clients");
    let lock = std::fs::File::create(binary.with_extension("lock"))?;
    lock.lock()?;
    let mut go = Command::new("go");
    go.args(["build", "-trimpath", "-o"]).arg(&binary).arg(".").current_dir(directory().join("go"));
    go.env("CGO_ENABLED", "0");
    kubectl::run(go, "")?.ok()?;
    Ok(binary)
}
