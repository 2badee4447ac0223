//! What keeps this host from building Trireme, or from running a node. Each obstacle is one line with its remedy.

use std::path::Path;

use anyhow::Context as _;

use super::Selection;
use crate::{
    build::{self, Profile},
    host::{self, Capability},
    paths,
    run::{command, output},
    setup::{self, Unavailable, requirements},
    sudo,
};

const KERNEL_PROBE: &str = "crates/machine/src/host/kernel-features.sh";
/// The size of a first build of `trireme` in MiB, with room for the crates' sources and a cluster.
const FIRST_BUILD_SIZE: u64 = 6 * 1024;

/// The obstacles to a build.
pub(super) fn of_build(profile: Profile) -> anyhow::Result<Vec<String>> {
    let mut obstacles = Vec::from_iter(build::lack_of_memory()?);

    // Later builds mostly replace files.
    if !profile.directory().join("trireme").exists() {
        let target = paths::target();
        let built = if profile.directory().exists() { used_space(&profile.directory())? } else { 0 };
        obstacles.extend(lack_of_space(&target, free_space(&target)?, built));
    }
    Ok(obstacles)
}

fn lack_of_space(target: &Path, free: u64, built: u64) -> Option<String> {
    let needed = FIRST_BUILD_SIZE.saturating_sub(built);
    if free >= needed {
        return None;
    }
    Some(format!(
        "the build needs {needed} MiB in {}, where {free} MiB are free; free some space, or set CARGO_TARGET_DIR to a \
         directory on another disk",
        target.display()
    ))
}

/// In MiB, on the filesystem of a directory that need not exist yet.
fn free_space(directory: &Path) -> anyhow::Result<u64> {
    let directory = std::path::absolute(directory)?;
    let existing = directory.ancestors().find(|path| path.exists()).context("no parent directory exists")?;
    let blocks = output(command("stat").args(["-f", "-c", "%a %S"]).arg(existing))?;
    let (count, size) = blocks.trim().split_once(' ').context("unexpected output of stat")?;
    Ok((count.parse::<u64>()? * size.parse::<u64>()?) >> 20)
}

/// In MiB.
fn used_space(directory: &Path) -> anyhow::Result<u64> {
    let total = output(command("du").arg("-sm").arg(directory))?;
    Ok(total.split_whitespace().next().context("du has printed nothing")?.parse()?)
}

/// The obstacles to running the selected components of a node. With `may_install`, it first installs their packages.
pub(super) fn of_nodes(selection: &Selection<'_>, may_install: bool) -> anyhow::Result<Vec<String>> {
    if !host::has_capability(Capability::NetAdmin)? || !host::has_capability(Capability::SysAdmin)? {
        let obstacle =
            "the capabilities CAP_NET_ADMIN and CAP_SYS_ADMIN are missing; start this container with --privileged";
        return Ok(vec![obstacle.to_owned()]);
    }

    if !host::is_root() {
        eprintln!(
            "xtask: sudo installs missing packages and starts the node; it may ask for your password again after the build"
        );
        if !sudo::is_permitted() {
            let obstacle = "sudo is missing or has refused; docs/start/rootless.md describes nodes without root";
            return Ok(vec![obstacle.to_owned()]);
        }
    }

    let packages = requirements::for_components(&selection.only);
    let provided = if may_install { setup::install_with_sudo(&packages) } else { setup::check(&packages) };
    if let Err(error) = provided {
        return Ok(vec![error.downcast::<Unavailable>()?.to_string()]);
    }

    // An option may replace the proxy, or change its mode. `trireme up` then knows what it needs.
    let mut probe = sudo::as_root("sh");
    probe.args([KERNEL_PROBE, "cgroups"]);
    if !selection.has_node_option {
        probe.arg("proxy");
    }
    let missing = output(&mut probe)?;
    Ok(missing.lines().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_build_needs_the_space_that_it_has_not_taken_yet() {
        let lack = |free, built| lack_of_space("/target".as_ref(), free, built);
        assert!(lack(1000, 0).unwrap().contains("where 1000 MiB are free"));
        assert_eq!(lack(FIRST_BUILD_SIZE, 0), None);
        assert_eq!(lack(1000, FIRST_BUILD_SIZE - 1000), None);

        let directory = tempfile::tempdir().unwrap();
        assert!(free_space(&directory.path().join("absent/target")).unwrap() > 0);
    }
}
