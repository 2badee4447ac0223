//! A one-node kind cluster from Trireme's node image, compared with the same image holding Kubernetes' components.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::ensure;
use trireme_testkit::{kubectl, poll};

use crate::harness::table::Table;

const NODE: &str = "kind-control-plane";
const IDLE_TIME: Duration = Duration::from_secs(30);
/// The processes that differ between the images, as a pattern for `pgrep`.
const COMPONENTS: &str = "^(etcd|kube|trireme-rec)";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of clusters of each image.
    #[arg(long, default_value_t = 3)]
    trials: usize,
    #[arg(long, env = "KIND", hide = true)]
    kind: PathBuf,
    #[arg(long, env = "NODE_IMAGE", hide = true)]
    image: String,
    #[arg(long, env = "UPSTREAM_NODE_IMAGE", hide = true)]
    upstream_image: String,
}

pub(crate) fn measure(options: &Options) -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let kubeconfig = home.path().join("kubeconfig");
    let kind = |arguments: &[&str]| {
        let mut kind = Command::new(&options.kind);
        kind.args(arguments).env("KUBECONFIG", &kubeconfig);
        kubectl::run(kind, "")?.ok()
    };
    let mut table = Table::default();
    for _ in 0..options.trials {
        for (side, image) in [&options.image, &options.upstream_image].into_iter().enumerate() {
            let started = Instant::now();
            kind(&["create", "cluster", "--image", image])?;
            table.record("seconds until kind exits", side, started.elapsed().as_secs_f64());
            wait(&kubeconfig, home.path(), "--for=condition=Ready node --all")?;
            table.record("seconds until the node is Ready", side, started.elapsed().as_secs_f64());
            wait(&kubeconfig, home.path(), "--for=condition=Available --namespace=kube-system deployment/coredns")?;
            table.record("seconds until CoreDNS is available", side, started.elapsed().as_secs_f64());
            std::thread::sleep(IDLE_TIME);
            table.record("idle MiB of the node", side, proportional_memory(".")?);
            table.record("idle MiB of the components that differ", side, proportional_memory(COMPONENTS)?);
            kind(&["delete", "cluster"])?;
        }
    }
    println!("{table}");
    Ok(())
}

fn wait(kubeconfig: &Path, home: &Path, arguments: &str) -> anyhow::Result<String> {
    let words = Vec::from_iter(["wait"].into_iter().chain(arguments.split(' ')));
    poll::until(arguments, Duration::from_mins(5), || {
        kubectl::run(kubectl::command(kubeconfig, home, &words), "")?.ok()
    })
}

/// The proportional set size of the node's processes whose names match, in MiB. It counts a shared page once.
fn proportional_memory(pattern: &str) -> anyhow::Result<f64> {
    let script = r#"for pid in $(pgrep "$0"); do grep -s ^Pss: /proc/$pid/smaps_rollup; done"#;
    let output = Command::new("docker").args(["exec", NODE, "sh", "-c", script, pattern]).output()?;
    let kibibytes: f64 = String::from_utf8(output.stdout)?.split_whitespace().flat_map(str::parse::<f64>).sum();
    ensure!(kibibytes > 0.0, "no process matches {pattern}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(kibibytes / 1024.0)
}
