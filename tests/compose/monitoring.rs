//! Prometheus, and the tabs of Jaeger that summarize many traces.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use trireme_testkit::poll;

use crate::{jaeger, stack::Stack};

/// The services that take part in an apply of the example.
pub(crate) const SERVICES_OF_AN_APPLY: [&str; 6] =
    ["apiserver", "store", "controllers", "scheduler", "kubelet", "proxy"];
/// The services of Compose that do not run Trireme.
const THIRD_PARTY: [&str; 5] = ["balancer", "jaeger", "nats", "postgres", "prometheus"];
const TIMEOUT: Duration = Duration::from_secs(180);

/// Waits until Prometheus scrapes exactly the running containers.
pub(crate) fn check_every_replica_is_scraped(stack: &Stack) -> anyhow::Result<()> {
    let mut expected = BTreeMap::<String, usize>::new();
    for container in stack.containers(&[])? {
        let jobs = match container.service.as_str() {
            "node" => vec!["kubelet", "proxy", "network", "local-path", "agent"],
            "store-1" | "store-2" | "store-3" => vec!["store"],
            service if THIRD_PARTY.contains(&service) => continue,
            service => vec![service],
        };
        for job in jobs {
            *expected.entry(job.to_owned()).or_default() += 1;
        }
    }

    let address = stack.compose(&["port", "prometheus", "9090"])?;
    let port = address.trim().parse::<SocketAddr>()?.port();

    poll::until("Prometheus to scrape every replica", TIMEOUT, || {
        let response = jaeger::get_from(port, "/api/v1/query?query=count+by(job)(trireme_build_info)")?;
        let mut scraped = BTreeMap::new();
        for row in response["data"]["result"].as_array().context("no result")? {
            let job = row["metric"]["job"].as_str().context("no job")?;
            scraped.insert(job.to_owned(), row["value"][1].as_str().context("no value")?.parse::<usize>()?);
        }
        ensure!(scraped == expected, "{scraped:?} instead of {expected:?}");

        // Another service of the node must not have taken the kubelet's port.
        let response = jaeger::get_from(port, "/api/v1/query?query=kubelet_running_pods")?;
        ensure!(response["data"]["result"][0]["metric"]["job"] == "kubelet", "{response}");
        Ok(())
    })
}

/// Waits until the Monitor tab has a rate above zero for each service of an apply.
fn check_monitor_has_rates() -> anyhow::Result<()> {
    for service in SERVICES_OF_AN_APPLY {
        poll::until(&format!("a rate of {service}"), TIMEOUT, || {
            let rate = jaeger::highest_call_rate(service)?;
            ensure!(rate > 0.0, "it is {rate}");
            Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn more_pods_and_rollouts_add_rates_but_no_operations() -> anyhow::Result<()> {
    let stack = Stack::up()?;
    stack.apply_web("operations")?;
    change_the_workload(&stack, 1, 3)?;
    let before = operations_of_the_workload()?;

    change_the_workload(&stack, 10, 400)?;
    check_monitor_has_rates()?;

    let added = Vec::from_iter(operations_of_the_workload()?.difference(&before).cloned());
    assert!(!before.is_empty() && added.is_empty(), "{added:?} beside {before:?}");
    stack.kubectl("delete namespace operations --wait=false")?.ok().map(drop)
}

/// Rolls the example out several times, and then gives it more Pods. Those fit no node, which keeps the test cheap.
fn change_the_workload(stack: &Stack, rollouts: usize, pods: usize) -> anyhow::Result<()> {
    let kubectl = |arguments: &str| stack.kubectl(&format!("--namespace operations {arguments}"))?.ok();
    let set_spec = |replicas: usize, selector: &str| {
        let spec = format!(r#"{{"replicas":{replicas},"template":{{"spec":{{"nodeSelector":{selector}}}}}}}"#);
        kubectl(&format!(r#"patch deployment/web --patch {{"spec":{spec}}}"#))
    };
    let wait_for_pods = |count: usize| {
        poll::until(&format!("{count} Pods"), TIMEOUT, || {
            let found = kubectl("get pods -o name")?.lines().count();
            ensure!(found == count, "there are {found}");
            Ok(())
        })
    };

    for round in 0..rollouts {
        kubectl(&format!("set env deployment/web ROUND={rollouts}-{round}"))?;
        stack.wait_for_rollout("operations")?;
    }

    set_spec(0, r#"{"disk":"none"}"#)?;
    wait_for_pods(0)?;
    kubectl(&format!("scale deployment/web --replicas={pods}"))?;
    wait_for_pods(pods)?;
    kubectl("scale deployment/web --replicas=0")?;
    wait_for_pods(0)?;

    set_spec(2, "null")?;
    stack.wait_for_rollout("operations")
}

/// Jaeger's operations that name an object of the workload. Any other can first appear at any time, as a sampled read does.
fn operations_of_the_workload() -> anyhow::Result<BTreeSet<String>> {
    let mut operations = jaeger::operations()?;
    operations.retain(|name| name.contains("operations/"));
    Ok(operations)
}
