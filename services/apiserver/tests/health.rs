//! The health endpoints, with upstream's output.

use crate::harness::Cluster;

/// The checks of kube-apiserver 1.37 that are implemented here, as its `/livez?verbose` lists them.
const LIVENESS_CHECKS: [&str; 29] = [
    "ping",
    "log",
    "etcd",
    "poststarthook/start-apiserver-admission-initializer",
    "poststarthook/generic-apiserver-start-informers",
    "poststarthook/priority-and-fairness-config-consumer",
    "poststarthook/priority-and-fairness-filter",
    "poststarthook/start-apiextensions-informers",
    "poststarthook/start-apiextensions-controllers",
    "poststarthook/crd-informer-synced",
    "poststarthook/start-system-namespaces-controller",
    "poststarthook/start-cluster-authentication-info-controller",
    "poststarthook/start-kube-apiserver-identity-lease-controller",
    "poststarthook/start-kube-apiserver-identity-lease-garbage-collector",
    "poststarthook/storage-readiness",
    "poststarthook/start-service-ip-repair-controllers",
    "poststarthook/rbac/bootstrap-roles",
    "poststarthook/scheduling/bootstrap-system-priority-classes",
    "poststarthook/priority-and-fairness-config-producer",
    "poststarthook/bootstrap-controller",
    "poststarthook/start-kubernetes-service-cidr-controller",
    "poststarthook/start-kube-aggregator-informers",
    "poststarthook/apiservice-status-local-available-controller",
    "poststarthook/apiservice-status-remote-available-controller",
    "poststarthook/apiservice-registration-controller",
    "poststarthook/apiservice-discovery-controller",
    "poststarthook/apiservice-openapi-controller",
    "poststarthook/kube-apiserver-autoregistration",
    "autoregister-completion",
];

fn verbose_output(name: &str, checks: &[&str], excluded: &[&str]) -> String {
    let line = |check: &&str| {
        let excluded = if excluded.contains(check) { " excluded:" } else { "" };
        format!("[+]{check}{excluded} ok\n")
    };
    checks.iter().map(line).chain([format!("{name} check passed\n")]).collect()
}

#[tokio::test]
async fn checks_match_upstream_names_and_order() {
    let cluster = Cluster::start().await;
    let live = cluster.get("/livez?verbose").await;
    assert_eq!((live.status, live.text.as_str()), (200, verbose_output("livez", &LIVENESS_CHECKS, &[]).as_str()));
    assert_eq!(live.headers["content-type"], "text/plain; charset=utf-8");
    assert_eq!(live.headers["x-content-type-options"], "nosniff");
    assert_eq!(cluster.get("/healthz?verbose").await.text, verbose_output("healthz", &LIVENESS_CHECKS, &[]));

    let mut ready: Vec<&str> = LIVENESS_CHECKS.to_vec();
    ready.splice(3..3, ["etcd-readiness", "informer-sync"]);
    ready.push("shutdown");
    assert_eq!(cluster.get("/readyz?verbose=1").await.text, verbose_output("readyz", &ready, &[]));
    assert_eq!(cluster.get("/readyz").await.text, "ok");
    let with_exclusions = cluster.get("/readyz?verbose&exclude=etcd&exclude=ping").await;
    assert_eq!(with_exclusions.text, verbose_output("readyz", &ready, &["etcd", "ping"]));
    let unknown = cluster.get("/livez?verbose&exclude=nope").await.text;
    assert!(unknown.contains("warn: some health checks cannot be excluded: no matches for \"nope\"\n"), "{unknown}");

    for check in ["ping", "etcd", "poststarthook/rbac/bootstrap-roles"] {
        let response = cluster.get(&format!("/livez/{check}")).await;
        assert_eq!((response.status, response.text.as_str()), (200, "ok"), "{check}");
    }
    let unknown = cluster.get("/livez/nope").await;
    assert_eq!((unknown.status, unknown.text.as_str()), (404, "404 page not found\n"));
}

#[tokio::test]
async fn neither_live_nor_ready_without_the_store() {
    let mut cluster = Cluster::start().await;
    cluster.kill_store();
    for endpoint in ["livez", "readyz"] {
        let unhealthy = cluster.get(&format!("/{endpoint}")).await;
        assert_eq!(unhealthy.status, 500);
        assert!(unhealthy.text.contains("[-]etcd failed: reason withheld\n"), "{}", unhealthy.text);
        assert!(unhealthy.text.ends_with(&format!("{endpoint} check failed\n")), "{}", unhealthy.text);
        assert_eq!(cluster.get(&format!("/{endpoint}?exclude=etcd&exclude=etcd-readiness")).await.text, "ok");
    }
    let response = cluster.get("/livez/etcd").await;
    assert!(response.status == 500 && response.text.starts_with("internal server error: "), "{}", response.text);
}
