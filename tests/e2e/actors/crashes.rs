//! Crashes each kind of actor in the table of ARCHITECTURE.md, while a Deployment rolls out.

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use trireme_machinery::tree;
use trireme_testkit::{Cluster, Options, kubectl, poll, trireme_binary};
use trireme_tests::api::Api;

use super::post_crash;
use crate::host::{isolate, sh};
use crate::support::{DEFAULT, LONG_TIMEOUT, WEB, http_get, is_ready};

const ARCHITECTURE: &str = include_str!("../../../docs/ARCHITECTURE.md");
/// With a virtual address, the agent runs all its actors.
const SPECIFICATION: &str = "{version: 1, api: {address: 198.51.100.9}, set: [apiserver.enable-faults=true]}";
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/web";
/// As in the example.
const REPLICAS: usize = 2;

/// A kind of actor in the table.
#[derive(Debug)]
struct Kind {
    service: &'static str,
    name: &'static str,
}

/// A kind of actor in a running process.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Running {
    service: String,
    replica: String,
    name: String,
}

impl Running {
    /// A crash of such an actor cancels the starts that are in progress.
    fn starts_containers(&self) -> bool {
        self.service == "kubelet" && ["pod", "pods"].contains(&self.name.as_str())
    }
}

impl Kind {
    /// A last word in capitals, as in `controller NAME`, stands for any.
    fn describes(&self, actor: &Running) -> bool {
        let prefix = self.name.trim_end_matches(|c: char| c.is_ascii_uppercase());
        let has_name = if prefix == self.name { actor.name == self.name } else { actor.name.starts_with(prefix) };
        has_name && (self.service == actor.service || self.service == "every API client")
    }
}

fn documented_kinds() -> Vec<Kind> {
    let rows = ARCHITECTURE.lines().skip_while(|line| !line.starts_with("| Service | Actor |")).skip(2);
    let mut kinds = Vec::new();
    let mut service = "";
    for row in rows.take_while(|line| line.starts_with('|')) {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        if !cells[1].is_empty() {
            service = cells[1];
        }
        kinds.extend(cells[2].split('`').skip(1).step_by(2).map(|name| Kind { service, name }));
    }
    kinds
}

/// A user of the console's server, which alone reports the console's actor with the others.
struct Console {
    url: String,
    token: String,
}

impl Console {
    fn sign_in(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut command = Command::new(trireme_binary()?);
        command.args(["console", "--no-open", "--state-dir"]).arg(cluster.state());
        command.env("KUBECONFIG", cluster.kubeconfig());
        let link = kubectl::run(command, "")?.ok()?;
        let (url, code) = link.trim().split_once("/#login=").context("no link")?;

        let mut console = Self { url: url.to_owned(), token: String::new() };
        console.token = tree::text(&console.request("session", &["--data", code])?, &["token"]).to_owned();
        Ok(console)
    }

    fn request(&self, path: &str, flags: &[&str]) -> anyhow::Result<Value> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail-with-body", "--noproxy", "*", "--max-time", "60"]).args(flags);
        curl.args(["--header", &format!("Authorization: Bearer {}", self.token)]);
        curl.arg(format!("{}/console/{path}", self.url));
        kubectl::run(curl, "")?.json()
    }

    /// Every actor, with its restarts. It fails if a replica is unread.
    fn actors(&self) -> anyhow::Result<Vec<(Running, u64)>> {
        let mut actors = Vec::new();
        for replica in tree::items(&self.request("actors", &[])?["replicas"]) {
            ensure!(replica["unread"].is_null(), "{replica}");
            for actor in tree::items(&replica["actors"]) {
                let running = Running {
                    service: tree::text(replica, &["service"]).to_owned(),
                    replica: tree::text(replica, &["name"]).to_owned(),
                    name: tree::text(actor, &["name"]).to_owned(),
                };
                actors.push((running, actor["restarts"].as_u64().context("no restarts")?));
            }
        }
        Ok(actors)
    }
}

#[test]
fn rollouts_finish_with_exactly_their_pods_whichever_actor_crashes() -> anyhow::Result<()> {
    isolate()?;
    sh("ip link add eth0 up type veth peer name unplugged; ip link set unplugged up
        ip address add 198.51.100.2/24 dev eth0; ip route add default via 198.51.100.1")?;
    let directory = tempfile::tempdir()?;
    let specification = directory.path().join("cluster.yaml");
    fs::write(&specification, SPECIFICATION)?;
    let cluster = Cluster::up(Options::new(&format!("--config {}", specification.display())))?;
    let api = Api::new(&cluster.kubeconfig())?;
    cluster.apply(WEB)?;
    wait_for_exact_pods(&cluster, &api, 0, Restarts::None)?;

    let mut console = Console::sign_in(&cluster)?;
    let kinds = documented_kinds();
    let actors = poll::until("each kind of actor in the table", LONG_TIMEOUT, || {
        let actors = BTreeSet::from_iter(console.actors()?.into_iter().map(|(actor, _)| actor));
        let absent = Vec::from_iter(kinds.iter().filter(|kind| !actors.iter().any(|actor| kind.describes(actor))));
        ensure!(absent.is_empty(), "not running: {absent:?}");
        Ok(actors)
    })?;
    let undocumented = Vec::from_iter(actors.iter().filter(|actor| !kinds.iter().any(|kind| kind.describes(actor))));
    ensure!(undocumented.is_empty(), "the table lacks {undocumented:?}");
    let processes = pids(&cluster)?;

    let mut rollouts = 0;
    for actor in &actors {
        if is_rolled_out(&api.get(DEPLOYMENT)?) {
            wait_for_exact_pods(&cluster, &api, rollouts, Restarts::None)?;
            rollouts += 1;
            roll_out(&cluster, rollouts)?;
        }

        println!("rollout {rollouts}: crashing {actor:?}");
        let query = format!("service={}&replica={}&crash={}", actor.service, actor.replica, actor.name);
        let query = query.replace(' ', "+");
        if actor.service == "console" {
            console.request(&format!("actors/crash?{query}"), &["--request", "POST"])?;
            // The sessions were its state.
            console = poll::until("another session", LONG_TIMEOUT, || Console::sign_in(&cluster))?;
            continue;
        }
        // The actor of a Pod that is being removed may stop before the crash reaches it.
        poll::until("the crash", LONG_TIMEOUT, || {
            post_crash(&cluster, &query, &[])?.ok()?;
            poll::until("the restart", Duration::from_secs(20), || check_restarted(&api, actor))
        })?;

        // The rollout gets no further crash, so that the exception covers only this one.
        if actor.starts_containers() {
            wait_for_exact_pods(&cluster, &api, rollouts, Restarts::OneCancelledStart)?;
            rollouts += 1;
            roll_out(&cluster, rollouts)?;
        }
    }
    wait_for_exact_pods(&cluster, &api, rollouts, Restarts::None)?;

    // The rebuilt actors carry out a whole rollout of their own.
    roll_out(&cluster, rollouts + 1)?;
    wait_for_exact_pods(&cluster, &api, rollouts + 1, Restarts::None)?;
    let unaffected = Vec::from_iter(console.actors()?.into_iter().filter(|it| actors.contains(&it.0) && it.1 == 0));
    ensure!(unaffected.is_empty(), "not restarted: {unaffected:?}");
    assert_eq!(pids(&cluster)?, processes, "every service has kept running");
    Ok(())
}

fn pids(cluster: &Cluster) -> anyhow::Result<Vec<i32>> {
    cluster.processes()?.iter().map(|process| cluster.pid(process)).collect()
}

fn check_restarted(api: &Api, actor: &Running) -> anyhow::Result<()> {
    let report = api.get(&format!("/metrics?view=actors&service={}&replica={}", actor.service, actor.replica))?;
    let mut actors = tree::items(&report["replicas"][0]["actors"]);
    ensure!(actors.any(|it| it["name"] == *actor.name && it["restarts"] != 0), "{report}");
    Ok(())
}

fn roll_out(cluster: &Cluster, number: usize) -> anyhow::Result<()> {
    let patch = json!({"spec": {"template": {"metadata": {"labels": {"rollout": number.to_string()}}}}});
    cluster.kubectl_with(&["patch", "deployment", "web", "--patch", &patch.to_string()], "")?.ok().map(drop)
}

fn is_rolled_out(deployment: &Value) -> bool {
    let status = &deployment["status"];
    status["observedGeneration"] == deployment["metadata"]["generation"]
        && ["replicas", "updatedReplicas", "availableReplicas"].iter().all(|field| status[field] == REPLICAS)
}

/// The restarts that a rollout's containers may have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Restarts {
    None,
    /// The second attempt after a cancelled start counts as a restart, as it does after a crash of Kubernetes' kubelet.
    OneCancelledStart,
}

impl Restarts {
    fn allow(self, container: &Value) -> bool {
        if container["restartCount"] == 0 {
            return true;
        }

        // The runtime reports a cancelled start as an error, unless the request never reached it.
        let previous = &container["lastState"];
        let has_not_started = previous["terminated"]["reason"] == "StartError" || previous["waiting"].is_object();
        self == Self::OneCancelledStart && container["restartCount"] == 1 && has_not_started
    }
}

#[test]
fn a_cancelled_start_hides_no_other_restart() {
    let failed_start = json!({"terminated": {"reason": "StartError", "exitCode": 128}});
    let only_created = json!({"waiting": {}});
    let killed = json!({"terminated": {"reason": "Error", "exitCode": 137}});
    for (count, previous, is_allowed) in [
        (1, &failed_start, true),
        (1, &only_created, true),
        (2, &failed_start, false),
        (1, &killed, false),
        (1, &json!({}), false),
    ] {
        let container = json!({"restartCount": count, "lastState": previous});
        assert_eq!(Restarts::OneCancelledStart.allow(&container), is_allowed, "{container}");
        assert!(!Restarts::None.allow(&container), "{container}");
    }
}

/// Waits until only the Pods of this rollout exist and the Service reaches them. No other Pod was ever created.
fn wait_for_exact_pods(cluster: &Cluster, api: &Api, rollout: usize, restarts: Restarts) -> anyhow::Result<()> {
    poll::until(&format!("the Pods of rollout {rollout}"), LONG_TIMEOUT, || {
        ensure!(is_rolled_out(&api.get(DEPLOYMENT)?), "the rollout is in progress");
        let pods = api.list(&format!("{DEFAULT}/pods"))?;
        ensure!(pods.len() == REPLICAS, "there are {} Pods", pods.len());
        for pod in &pods {
            let label = pod["metadata"]["labels"]["rollout"].as_str().unwrap_or("0");
            ensure!(label == rollout.to_string() && is_ready(pod), "{pod}");
            ensure!(restarts.allow(&pod["status"]["containerStatuses"][0]), "a container was restarted: {pod}");
        }

        let service = api.get(&format!("{DEFAULT}/services/web"))?;
        let response = http_get(tree::text(&service, &["spec", "clusterIP"]), 80, "/")?;
        ensure!(pods.iter().any(|pod| response.contains(tree::text(pod, &["metadata", "name"]))), "{response}");
        Ok(())
    })?;

    let mut created = 0;
    for line in cluster.kubectl("get --raw /metrics")?.ok()?.lines() {
        let labels = [r#"verb="POST""#, r#",resource="pods""#, r#"subresource="""#, r#"code="201""#];
        if line.starts_with("apiserver_request_total{") && labels.iter().all(|label| line.contains(label)) {
            created += line.rsplit(' ').next().context("no value")?.parse::<usize>()?;
        }
    }
    ensure!(created == REPLICAS * (rollout + 1), "{created} Pods were created up to rollout {rollout}");
    Ok(())
}
