//! The load from which `cargo xtask pgo` records a profile. It measures nothing.
//!
//! The compiler optimizes code that this load does not reach for size, so it covers more than the benchmarks do:
//! replication, the event bus and protobuf. A process writes its counters when it exits, so no cluster is killed.

use trireme_pki::Pki;
use trireme_testkit::{Cluster, Options};

use crate::{api, control_plane, harness::client::Connector, recorder};

const CONTROL_PLANE: &str = "--only store,nats,apiserver,controllers,scheduler,recorder --store-members 3";

pub(crate) async fn run() -> anyhow::Result<()> {
    println!("training the API server");
    let cluster = Cluster::up(Options::new("--only store,apiserver"))?;
    api::train(&connector(&cluster)?).await?;
    cluster.stop()?;

    println!("training the control plane");
    let cluster = Cluster::up(Options::new(CONTROL_PLANE))?;
    control_plane::train(&connector(&cluster)?).await?;
    recorder::train(&crate::client(&cluster).await?).await?;
    cluster.stop()
}

fn connector(cluster: &Cluster) -> anyhow::Result<Connector> {
    Connector::new(&Pki::open(&cluster.state().join("pki"))?, cluster.port("apiserver")?)
}
