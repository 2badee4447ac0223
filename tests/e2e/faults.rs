//! Kills every service in turn, and then all at once, while clients write continuously.

use trireme_testkit::{Cluster, Options};
use trireme_tests::history::History;

use crate::support::{WEB, wait_for_ready_pods};

#[test]
fn killing_services_loses_and_duplicates_no_writes() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::default())?;
    cluster.apply(WEB)?;
    wait_for_ready_pods(&cluster, "app=web", 2)?;
    let history = History::start(&cluster.kubeconfig(), 4)?;
    let processes = cluster.processes()?;
    for process in &processes {
        history.wait_for_writes()?;
        cluster.kill(process)?;
        cluster.start()?;
    }
    history.wait_for_writes()?;
    for process in &processes {
        cluster.kill(process)?;
    }
    cluster.start()?;
    history.wait_for_writes()?;
    let acknowledged = history.verify()?;
    assert!(acknowledged > 100, "only {acknowledged} writes were acknowledged");
    cluster.kubectl("scale deployment web --replicas=3")?.ok()?;
    wait_for_ready_pods(&cluster, "app=web", 3).map(|_| ())
}

/// The bus is unavailable for a while. Its messages are only hints, so nothing is lost.
#[test]
fn a_bus_outage_loses_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver"))?;
    let history = History::start(&cluster.kubeconfig(), 4)?;
    history.wait_for_writes()?;
    cluster.kill("nats")?;
    for _ in 0..20 {
        history.wait_for_writes()?;
        history.wait_for_watcher()?;
    }
    cluster.start()?;
    for _ in 0..20 {
        history.wait_for_writes()?;
        history.wait_for_watcher()?;
    }
    history.verify().map(|_| ())
}
