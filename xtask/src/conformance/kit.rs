//! The programs of the conformance tests, and the images of the Pods that they start.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};

use crate::{
    paths,
    run::{command, run},
};

/// How long the registry may take until it serves.
const PATIENCE: Duration = Duration::from_secs(20);

/// What `kit.sh` of the recipes made.
pub(crate) struct Kit {
    recipes: PathBuf,
    folder: PathBuf,
}

impl Kit {
    /// The one in the cache, if it is whole.
    fn standing() -> Option<Self> {
        let kit = Self { recipes: paths::conformance()?, folder: paths::cache().join("conformance") };
        // The list of images is written last.
        kit.folder.join("img/oci/names.json").is_file().then_some(kit)
    }

    /// The one in the cache; what it lacks is made.
    ///
    /// # Errors
    /// There are no recipes, or one fails.
    pub(crate) fn made() -> anyhow::Result<Self> {
        if let Some(kit) = Self::standing() {
            return Ok(kit);
        }
        let recipes = paths::conformance().context(
            "nothing makes the kit of the conformance tests: set TRIREME_CONFORMANCE to the folder of its recipes (by default \
             ../shared/conformance)",
        )?;
        let folder = paths::cache().join("conformance");
        println!("conformance: making the kit in {}: the first time half an hour of CPU time", folder.display());
        run(command("bash").arg(recipes.join("kit.sh")).arg(&folder))?;
        Self::standing().context("kit.sh made no list of images")
    }

    /// One of its programs.
    pub(crate) fn program(&self, name: &str) -> PathBuf {
        self.folder.join("bin").join(name)
    }

    /// Serves the images at this address, on a free port.
    pub(crate) fn registry(&self, address: Ipv4Addr) -> anyhow::Result<Registry> {
        let free = TcpListener::bind((address, 0)).with_context(|| address.to_string())?;
        let at = free.local_addr()?;
        drop(free);
        let program = self.recipes.join("registry.py");
        let mut registry = command("python3");
        registry.arg(&program).arg(&self.folder).arg(address.to_string()).arg(at.port().to_string());
        let process = registry.stdin(Stdio::null()).spawn().with_context(|| program.display().to_string())?;
        let mut registry = Registry { process, url: format!("http://{at}") };
        let deadline = Instant::now() + PATIENCE;
        while TcpStream::connect(at).is_err() {
            if let Some(status) = registry.process.try_wait()? {
                bail!("{}: {status}", program.display());
            }
            if Instant::now() >= deadline {
                bail!("{} does not serve after {} s", program.display(), PATIENCE.as_secs());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(registry)
    }
}

/// A registry of the kit's images. It ends when dropped.
pub(crate) struct Registry {
    process: Child,
    url: String,
}

impl Registry {
    /// Writes into a folder of containerd's what makes it ask this registry for the images of `host`.
    pub(crate) fn stand_in_for(&self, host: &str, hosts: &Path) -> anyhow::Result<()> {
        let folder = hosts.join(host);
        fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
        let url = &self.url;
        let text = format!("server = \"{url}\"\n\n[host.\"{url}\"]\ncapabilities = [\"pull\", \"resolve\"]\n");
        fs::write(folder.join("hosts.toml"), text).with_context(|| folder.display().to_string())
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // One that ended by itself has nothing left to end.
        let _gone = self.process.kill();
        let _reaped = self.process.wait();
    }
}
