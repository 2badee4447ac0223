//! `cargo xtask diagnosis`: generates faults on a real cluster, and records them for the tests of `trireme why`.

use crate::{
    build,
    cluster::Cluster,
    host, netns, paths,
    run::{command, python, run as execute},
    setup,
};

const IMAGE: &str = "trireme.test/debian-stack:1";
/// Besides PostgreSQL and nginx.
const PACKAGES: &str = "busybox curl grep haproxy memcached mosquitto mosquitto-clients python3 python3-psycopg2 python3-redis redis-server sed";

/// `arguments` are those of the Python package `tests/diagnosis/faults`.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    setup::python()?;
    let faults = || {
        let mut faults = python("faults");
        faults.env("PYTHONPATH", "tests/diagnosis:tests/golden").args(arguments);
        faults
    };
    if arguments.iter().any(|argument| argument == "--help") {
        return execute(&mut faults());
    }
    setup::require(host::is_root(), "needs root")?;
    setup::install_e2e_prerequisites()?;
    let archive = paths::cache().join("images/debian-stack-1.tar");
    if !archive.exists() {
        setup::require(host::find("apt-get").is_some(), "needs apt to build the applications' image")?;
        println!("setup: building {}", archive.display());
        execute(command("tests/e2e/application/build-image.sh").arg(&archive).arg(IMAGE).args(PACKAGES.split(' ')))?;
    }
    build::all_targets()?;
    let trireme = build::tested_binaries().join("trireme");
    netns::isolated(|| {
        // Histories run at the same time, each with three Pods.
        let has_histories = arguments.iter().any(|argument| argument.starts_with("--histories"));
        let nodes = if has_histories { "--nodes=3" } else { "--nodes=1" };
        let cluster = Cluster::up(["--no-console", "--no-metrics-server", "--set=kubelet.max-pods=200", nodes])?;
        execute(command(&trireme).args(["image", "load", "--state-dir"]).arg(cluster.state_dir()).arg(&archive))?;
        let kubeconfig = cluster.kubeconfig();
        execute(
            faults().env("KUBECONFIG", &kubeconfig).arg("--kubeconfig").arg(&kubeconfig).arg("--advice").arg(&trireme),
        )
    })
}
