//! The conformance test binaries, and the images of the Pods that they start.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};

use crate::{
    paths,
    run::{command, run},
    setup, tools,
    watchdog::Supervised,
};

/// The timeout for the registry to start serving.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);

/// The commands that `build-images.sh` runs, and the Debian packages that provide them.
const IMAGE_TOOLS: &[(&str, &str)] =
    &[("debootstrap", "debootstrap"), ("make", "make"), ("gcc", "gcc"), ("bzip2", "bzip2"), ("python3", "python3")];

/// The set of tests to build images for.
#[derive(Clone, Copy)]
pub(crate) enum Images {
    All,
    Sample,
    Dra,
}

/// The output of the build scripts in `tests/conformance`.
pub(crate) struct Kit {
    scripts: PathBuf,
    directory: PathBuf,
}

impl Kit {
    /// The kit in the cache, which may not be built yet.
    pub(crate) fn in_cache() -> Self {
        Self { scripts: paths::root().join("tests/conformance"), directory: paths::cache().join("conformance") }
    }

    /// Builds e2e.test and ginkgo if they are missing.
    pub(crate) fn ensure_tests(&self) -> anyhow::Result<()> {
        if ["e2e.test", "ginkgo"].iter().all(|name| self.binary(name).is_file()) {
            return Ok(());
        }
        self.build("build-tests.sh", &[], "the conformance tests")
    }

    /// Builds the images of the tests' Pods if they are missing.
    pub(crate) fn ensure_images(&self, images: Images) -> anyhow::Result<()> {
        let set = match images {
            Images::All => "all",
            Images::Sample => "sample",
            Images::Dra => "dra",
        };
        if self.directory.join(format!("img/{set}.done")).is_file() {
            return Ok(());
        }
        setup::require(cfg!(target_arch = "x86_64"), "the conformance images can be built only on x86-64")?;
        setup::binaries(IMAGE_TOOLS)?;
        self.build("build-images.sh", &[set], "the conformance images")
    }

    fn build(&self, script: &str, arguments: &[&str], description: &str) -> anyhow::Result<()> {
        tools::require_go(description)?;
        println!("setup: building {description} into {}; this takes many minutes", self.directory.display());
        run(command("nice")
            .args(["-n", "10", "bash"])
            .arg(self.scripts.join(script))
            .arg(&self.directory)
            .args(arguments))
    }

    /// The path of one of its binaries.
    pub(crate) fn binary(&self, name: &str) -> PathBuf {
        self.directory.join("bin").join(name)
    }

    /// Serves the images at this address, on a free port.
    pub(crate) fn start_registry(&self, address: Ipv4Addr) -> anyhow::Result<Registry> {
        let listener = TcpListener::bind((address, 0)).with_context(|| address.to_string())?;
        let addr = listener.local_addr()?;
        drop(listener);
        let script = self.scripts.join("registry.py");
        let mut registry = command("python3");
        registry.arg(&script).arg(&self.directory).arg(address.to_string()).arg(addr.port().to_string());
        let mut registry = Registry { server: Supervised::spawn(&mut registry)?, url: format!("http://{addr}") };
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        while TcpStream::connect(addr).is_err() {
            if let Some(status) = registry.server.process.try_wait()? {
                bail!("{}: {status}", script.display());
            }
            if Instant::now() >= deadline {
                bail!("{} is not ready after {} s", script.display(), STARTUP_TIMEOUT.as_secs());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(registry)
    }
}

/// A registry of the kit's images. It stops when dropped.
pub(crate) struct Registry {
    server: Supervised,
    url: String,
}

impl Registry {
    /// Configures containerd, in its `hosts` directory, to pull the images of `host` from this registry.
    pub(crate) fn configure_mirror(&self, host: &str, hosts: &Path) -> anyhow::Result<()> {
        let directory = hosts.join(host);
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let url = &self.url;
        let text = format!("server = \"{url}\"\n\n[host.\"{url}\"]\ncapabilities = [\"pull\", \"resolve\"]\n");
        fs::write(directory.join("hosts.toml"), text).with_context(|| directory.display().to_string())
    }
}
