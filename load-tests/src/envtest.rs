//! How long controller-runtime's envtest takes to start and stop on `trireme envtest`, and on etcd with kube-apiserver.

use std::{
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, bail};
use trireme_testkit::{kubectl, trireme_binary};

use crate::harness::table::{Table, median};

/// The project's goal for how many times as fast a start and a stop are.
const TARGET: f64 = 10.0;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Path of the etcd binary to compare with.
    #[arg(long, env = "ETCD")]
    etcd: PathBuf,
    /// Path of the kube-apiserver binary to compare with.
    #[arg(long, env = "KUBE_APISERVER")]
    kube_apiserver: PathBuf,
    /// Number of rounds, after one that warms the page cache.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
}

pub(crate) fn measure(options: &Options) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let [driver, trireme, upstream] = ["driver", "trireme", "upstream"].map(|name| directory.path().join(name));
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut go = Command::new("go");
    go.args(["build", "-trimpath", "-o"]).arg(&driver).arg(package.join("envtest/main.go"));
    go.current_dir(package.join("../tests/clients/go")).env("CGO_ENABLED", "0");
    output(go)?;

    let mut links = Command::new(trireme_binary()?);
    links.args(["envtest", "--dir"]).arg(&trireme);
    output(links)?;
    std::fs::create_dir(&upstream)?;
    for (name, binary) in [("etcd", &options.etcd), ("kube-apiserver", &options.kube_apiserver)] {
        symlink(binary.canonicalize().with_context(|| binary.display().to_string())?, upstream.join(name))?;
    }
    let mut version = Command::new(&options.kube_apiserver);
    version.arg("--version");
    println!("{} compared with {}", trireme_binary()?.display(), output(version)?);

    let (mut table, mut speedups) = (Table::default(), Vec::new());
    for round in 0..=options.rounds {
        let times = [cycle(&driver, &trireme)?, cycle(&driver, &upstream)?];
        if round == 0 {
            continue;
        }
        for (side, [start, stop]) in times.into_iter().enumerate() {
            for (name, seconds) in [("start, s", start), ("stop, s", stop), ("start plus stop, s", start + stop)] {
                table.record(name, side, seconds);
            }
        }
        let [trireme, upstream] = times.map(|[start, stop]| start + stop);
        speedups.push(upstream / trireme);
    }
    let speedup = median(&speedups);
    let verdict = if speedup >= TARGET { "met" } else { "missed" };
    println!("{table}\nStart plus stop is {speedup:.1} times as fast; the target of {TARGET} is {verdict}.");
    Ok(())
}

/// The seconds of one start and one stop.
fn cycle(driver: &Path, assets: &Path) -> anyhow::Result<[f64; 2]> {
    let mut command = Command::new(driver);
    // Other variables would select other binaries, or an existing cluster.
    command.env_clear().env("KUBEBUILDER_ASSETS", assets).env("HOME", assets);
    let text = output(command)?;
    let Some((start, stop)) = text.trim().split_once(' ') else { bail!("unexpected output: {text}") };
    Ok([start.parse()?, stop.parse()?])
}

fn output(command: Command) -> anyhow::Result<String> {
    kubectl::run(command, "")?.ok()
}
