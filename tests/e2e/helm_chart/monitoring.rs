//! Scrapes the release's Pods as Prometheus would with its ServiceMonitor, and compares the result with the alerts and
//! the dashboard.

use std::{collections::BTreeSet, fs, path::Path, thread, time::Duration};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use regex::Regex;
use serde_json::Value;
use trireme_testkit::{kubectl, poll};

use super::release::Release;
use crate::support::LONG_TIMEOUT;

/// As in `values.yaml`.
const SHARDS: u32 = 8;
const SHARDS_HELD: &str = "trireme_claims_shards_held{claims=\"trireme-controllers\"} ";

/// A Pod, and the flags with which kubectl connects to it.
struct Target {
    pod: String,
    flags: Vec<String>,
}

impl Target {
    fn scrape(&self, release: &Release<'_>) -> anyhow::Result<String> {
        let arguments = ["get", "--raw=/metrics", "--request-timeout=30s"];
        let mut get = kubectl::command(Path::new("/dev/null"), release.directory.path(), &arguments);
        get.args(&self.flags);
        kubectl::run(get, "")?.ok().with_context(|| self.pod.clone())
    }
}

/// Waits until `count` workers hold all shards among them.
pub(super) fn wait_for_workers(release: &Release<'_>, count: usize) -> anyhow::Result<()> {
    poll::until(&format!("{count} workers to share the shards"), LONG_TIMEOUT * 2, || {
        thread::sleep(Duration::from_secs(1));
        let workers =
            targets(release)?.into_iter().filter(|target| target.pod.starts_with("demo-trireme-controllers-"));
        let metrics: String = workers.map(|worker| worker.scrape(release)).collect::<Result<_, _>>()?;
        let shard_counts = metrics.lines().filter_map(|line| line.strip_prefix(SHARDS_HELD)).map(str::parse);
        let shard_counts: Vec<u32> = shard_counts.collect::<Result<_, _>>()?;
        let is_shared =
            shard_counts.len() == count && !shard_counts.contains(&0) && shard_counts.iter().sum::<u32>() == SHARDS;
        ensure!(is_shared, "the workers hold {shard_counts:?}");
        Ok(())
    })
}

/// Every service is scraped, and every metric in an alert or a panel is among what they export.
pub(super) fn check_metric_names(release: &Release<'_>) -> anyhow::Result<()> {
    let rules = release.get("prometheusrule demo-trireme-alerts")?;
    let dashboard = release.get("configmap demo-trireme-dashboard")?;
    let dashboard: Value = serde_json::from_str(text(&dashboard["data"]["trireme.json"]))?;
    let alerts = items(&rules["spec"]["groups"]).flat_map(|group| items(&group["rules"]));
    let queries = items(&dashboard["panels"]).flat_map(|panel| items(&panel["targets"]));
    let used: BTreeSet<String> = alerts.chain(queries).flat_map(|query| metric_names(text(&query["expr"]))).collect();
    ensure!(used.len() > 15, "too few names were found: {used:?}");

    poll::until("all metrics to be exported", LONG_TIMEOUT, || {
        let targets = targets(release)?;
        // Three store members, and one Pod of each of the five other services.
        ensure!(targets.len() == 8, "there are {} targets", targets.len());
        let metrics: String = targets.iter().map(|target| target.scrape(release)).collect::<Result<_, _>>()?;
        let names = metrics.lines().filter_map(|line| line.split(['{', ' ']).next());
        // Prometheus itself records `up`.
        let exported: BTreeSet<&str> = names.chain(["up"]).collect();
        let missing: Vec<&String> = used.iter().filter(|name| !exported.contains(name.as_str())).collect();
        ensure!(missing.is_empty(), "no service exports {missing:?}");
        Ok(())
    })
}

/// No service serves its metrics to a client without a certificate.
pub(super) fn check_metrics_are_private(release: &Release<'_>) -> anyhow::Result<()> {
    for mut target in targets(release)? {
        target.flags.retain(|flag| !flag.starts_with("--client-"));
        // Without any credentials, kubectl would prompt for a password.
        target.flags.push("--token=unknown".to_owned());
        let error = target.scrape(release).err().with_context(|| format!("{} responded", target.pod))?;
        let error = format!("{error:#}");
        ensure!(error.contains("Forbidden") || error.contains("must be logged in"), "{error}");
    }
    Ok(())
}

/// The metrics in a PromQL expression: the identifiers that are not functions, keywords, labels or ranges.
fn metric_names(expression: &str) -> Vec<String> {
    let non_metrics = Regex::new(r"\{[^}]*\}|\[[^\]]*\]|\w+ by \([^)]*\)|\w+\(").unwrap();
    let identifier = Regex::new(r"\b[a-z]\w*").unwrap();
    identifier.find_iter(&non_metrics.replace_all(expression, " ")).map(|name| name.as_str().to_owned()).collect()
}

/// The ready Pods that the ServiceMonitor selects.
fn targets(release: &Release<'_>) -> anyhow::Result<Vec<Target>> {
    let monitor = release.get("servicemonitor demo-trireme-metrics")?;
    let labels = monitor["spec"]["selector"]["matchLabels"].as_object().context("the selector has no labels")?;
    let labels: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={}", text(value))).collect();
    // EndpointSlices inherit the labels of their Service.
    let slices = release.get(&format!("endpointslices --selector={}", labels.join(",")))?;
    let mut targets = Vec::new();
    for endpoint in items(&monitor["spec"]["endpoints"]) {
        let tls = tls_flags(release, &endpoint["tlsConfig"])?;
        for slice in items(&slices["items"]) {
            let Some(port) = items(&slice["ports"]).find(|port| port["name"] == endpoint["port"]) else { continue };
            for pod in items(&slice["endpoints"]).filter(|pod| pod["conditions"]["ready"] == true) {
                let (scheme, address) = (text(&endpoint["scheme"]), text(&pod["addresses"][0]));
                let mut flags = tls.clone();
                flags.push(format!("--server={scheme}://{address}:{}", port["port"]));
                targets.push(Target { pod: text(&pod["targetRef"]["name"]).to_owned(), flags });
            }
        }
    }
    Ok(targets)
}

/// A ServiceMonitor's `tlsConfig` as flags of kubectl.
fn tls_flags(release: &Release<'_>, config: &Value) -> anyhow::Result<Vec<String>> {
    let mut flags = vec![format!("--tls-server-name={}", text(&config["serverName"]))];
    for (flag, reference) in [
        ("certificate-authority", &config["ca"]["secret"]),
        ("client-certificate", &config["cert"]["secret"]),
        ("client-key", &config["keySecret"]),
    ] {
        let key = text(&reference["key"]);
        let file = release.directory.path().join(key);
        if !file.exists() {
            let secret = release.get(&format!("secret {}", text(&reference["name"])))?;
            fs::write(&file, base64::engine::general_purpose::STANDARD.decode(text(&secret["data"][key]))?)?;
        }
        flags.push(format!("--{flag}={}", file.display()));
    }
    Ok(flags)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[test]
fn metric_names_are_found_with_and_without_a_selector() {
    let expression = r#"sum by (job, le) (rate(a_total{code=~"5.."}[5m])) / b_bytes > time() - 0.5"#;
    assert_eq!(metric_names(expression), ["a_total", "b_bytes"]);
}
