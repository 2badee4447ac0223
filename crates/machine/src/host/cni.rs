//! Fills a node's directory of CNI plugins from the host's.

use std::{fs, os::unix::fs::symlink, path::Path};

use anyhow::Context as _;
use trireme_cluster::CniDirectories;

/// Creates the directories, and adds the host's plugins. Those that a DaemonSet has installed stay.
pub(crate) fn prepare(cni: &CniDirectories) -> anyhow::Result<()> {
    for directory in [&cni.configuration, &cni.plugins] {
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    }
    let installed = fs::read_dir(&cni.installed).into_iter().flatten().flatten();
    for plugin in installed.filter(|entry| cni.installed != cni.plugins && entry.path().is_file()) {
        let target = cni.plugins.join(plugin.file_name());
        add(&plugin.path(), &target, cni.is_replaced).with_context(|| target.display().to_string())?;
    }
    Ok(())
}

/// A link follows the host's upgrades. It dangles in a Pod, so an installer needs a copy.
fn add(plugin: &Path, target: &Path, needs_copy: bool) -> std::io::Result<()> {
    let is_current = fs::read_link(target).map_or_else(|_| target.exists(), |link| link == plugin && !needs_copy);
    if is_current {
        return Ok(());
    }
    let temporary = target.with_added_extension("new");
    let _absent = fs::remove_file(&temporary);
    if needs_copy { fs::copy(plugin, &temporary).map(drop) } else { symlink(plugin, &temporary) }?;
    fs::rename(temporary, target)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installer_neither_changes_the_hosts_plugin_nor_loses_its_own() {
        let directory = tempfile::tempdir().unwrap();
        let [plugin, target] = ["host", "node"].map(|name| directory.path().join(name));
        fs::write(&plugin, "host").unwrap();
        add(&plugin, &target, false).unwrap();
        assert!(target.is_symlink());
        add(&plugin, &target, true).unwrap();
        fs::write(&target, "installed").unwrap();
        for needs_copy in [true, false] {
            add(&plugin, &target, needs_copy).unwrap();
            assert_eq!([&plugin, &target].map(|file| fs::read_to_string(file).unwrap()), ["host", "installed"]);
        }
    }
}
