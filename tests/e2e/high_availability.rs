//! A control plane of several machines, set up by the printed commands, survives the loss of any of them.

use std::{fs, process::Command};

use anyhow::ensure;
use serde_json::json;
use trireme_testkit::{kubectl, poll, trireme_binary};

use crate::{lan::Host, site::Site, support::LONG_TIMEOUT, traffic::Writer};

#[test]
fn three_machines_survive_a_power_failure_and_a_partition() -> anyhow::Result<()> {
    let mut site = Site::new(&["a", "b", "c"], "")?;
    let report = site.servers[2].wait_until_healthy(3)?;
    assert_eq!(report["controlPlane"]["tolerates"], json!({"machines": 1, "requiredZones": []}));
    assert!(report["warnings"].to_string().contains("SQLite"), "{}", report["warnings"]);
    let writer = Writer::start(&site.kubeconfig())?;

    site.survive(&writer, "first host off", |servers| servers[0].power_off())?;
    site.servers[1].trireme("config set set.kubelet.max-pods=77")?.ok()?;
    wait_for_max_pods(&site, "third")?;
    let warnings = site.servers[2].status()?["warnings"].to_string();
    assert!(warnings.contains("node-1 lacks the change to set.kubelet.max-pods"), "{warnings}");
    let report = site.servers[1].status()?;
    assert_eq!(report["controlPlane"]["tolerates"]["machines"], 0, "{report}");
    site.eventually("top node worker")?;
    site.eventually("get --raw /apis/history.trireme.dev/v1/namespaces/default/histories/deployments.apps:web")?;
    for (index, command) in [(1, "remove third"), (2, "leave")] {
        let refusal = site.servers[index].trireme(command)?.stderr;
        assert!(refusal.contains("the other machines would have no quorum"), "{command}: {refusal}");
    }
    site.recover_from_power_off(&[0])?;
    wait_for_max_pods(&site, "node-1")?;

    let holder = site.holder(&site.load_balancer)?;
    site.survive(&writer, "partition", |servers| servers[holder].disconnect())?;
    site.servers[holder].connect()?;
    site.servers[holder].wait_until_healthy(3)?;
    poll::until("the address to return to its first holder", LONG_TIMEOUT, || {
        ensure!(site.holder(&site.load_balancer)? == holder);
        Ok(())
    })?;

    site.servers[2].trireme("leave")?.ok()?;
    let report = site.servers[1].wait_until_healthy(2)?;
    assert!(report["warnings"].to_string().contains("add one more"), "{}", report["warnings"]);
    writer.wait_for_writes()?;
    site.verify(writer)?;
    site.servers[0].power_off()?;
    check_recovery(&site, 1)?;
    site.servers[0].power_on()?;
    site.servers[0].wait_until_superseded()?;
    site.servers[1].wait_until_healthy(1).map(drop)
}

fn wait_for_max_pods(site: &Site, node: &str) -> anyhow::Result<()> {
    poll::until(&format!("{node} to apply the change"), LONG_TIMEOUT, || {
        let pods = site.kubectl(&format!("get node {node} -o jsonpath={{.status.capacity.pods}}"))?.ok()?;
        ensure!(pods == "77", "{pods}");
        Ok(())
    })
}

/// The quorum is lost.
fn check_recovery(site: &Site, survivor: usize) -> anyhow::Result<()> {
    let survivor = &site.servers[survivor];
    survivor.wait_for_problem("trireme recover")?;
    site.check_load_balancer()?;
    // The API's address may still be moving.
    poll::until("why to name the quorum", LONG_TIMEOUT, || {
        let mut why = Command::new(trireme_binary()?);
        why.args(["why", "deployment/web"]).env("KUBECONFIG", site.kubeconfig());
        let explanation = kubectl::run(why, "")?.stdout;
        ensure!(explanation.contains("quorum"), "{explanation}");
        Ok(())
    })?;

    ensure!(survivor.trireme("recover")?.stderr.contains("add --yes"));
    survivor.trireme("recover --yes")?.ok()?;
    survivor.wait_until_healthy(1)?;
    site.eventually("scale deployment web --replicas=3")?;
    site.eventually("rollout status deployment/web --timeout=5s")?;
    let restarts = site.eventually("get pods -l app=web -o jsonpath={..restartCount}")?;
    ensure!(restarts == "0 0 0", "{restarts}");
    site.check_load_balancer()
}

#[test]
fn each_of_three_machines_can_be_lost_and_a_dead_one_removed() -> anyhow::Result<()> {
    let mut site = Site::new(&["a", "b", "c"], "")?;
    let writer = Writer::start(&site.kubeconfig())?;
    for index in 0..3 {
        site.survive(&writer, &format!("host {index} off"), |servers| servers[index].power_off())?;
        site.recover_from_power_off(&[index])?;
    }
    for index in 0..3 {
        site.survive(&writer, &format!("host {index} partitioned"), |servers| servers[index].disconnect())?;
        site.servers[index].connect()?;
        site.servers[index].wait_until_healthy(3)?;
    }
    assert!(site.servers[1].trireme("recover --yes")?.stderr.contains("has a quorum"));
    site.servers[0].power_off()?;
    writer.wait_for_writes()?;
    site.servers[1].trireme("remove node-1")?.ok()?;

    // A machine that has joined sponsors the replacement, at the same address.
    let command = site.servers[2].trireme("token create --control-plane")?.ok()?;
    let replacement = &mut site.servers[0];
    fs::remove_dir_all(replacement.state_dir())?;
    "replacement".clone_into(&mut replacement.name);
    replacement.connect()?;
    replacement.join(&command, "")?;
    assert_eq!(replacement.wait_until_healthy(3)?["controlPlane"]["machines"][0]["address"], replacement.address);
    site.verify(writer)
}

#[test]
fn five_machines_survive_a_zone_and_recover_from_losing_two() -> anyhow::Result<()> {
    let mut site = Site::new(&["a", "a", "b", "b", "c"], "recorder: false\nmetricsServer: false")?;
    let text = site.servers[4].trireme("status")?.stdout;
    assert!(text.contains("the loss of any 2 machines, or of any one zone"), "{text}");
    let writer = Writer::start(&site.kubeconfig())?;
    site.survive(&writer, "zone a off", |servers| {
        servers[..2].iter().try_for_each(Host::disconnect)?;
        servers[..2].iter_mut().try_for_each(Host::power_off)
    })?;
    site.verify(writer)?;
    site.servers[2..4].iter_mut().try_for_each(Host::power_off)?;
    check_recovery(&site, 4)
}
