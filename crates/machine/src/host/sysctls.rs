//! Restores the host's sysctls when its last cluster stops.
//!
//! Several processes change them: `up`, the network service, the proxy and the CNI plugins. So each cluster records the
//! values before any of those starts. The records are in `/run`, because a reboot resets the sysctls too.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::state::{RUN_DIR, read_json, write_json};

const ROOT: &str = "/proc/sys/net";
const RECORD_PREFIX: &str = "sysctls-";
const CLOSE_WAIT: &str = "netfilter/nf_conntrack_tcp_timeout_close_wait";
/// The value that [`CLOSE_WAIT`] has when its module is loaded.
const DEFAULT_CLOSE_WAIT: &str = "60";
/// The sysctls that a node sets to 1, each with the directory and the names of the interfaces' sysctls that change with
/// it. The kernel changes all of those but `accept_ra`, which Trireme raises.
const SWITCHES: [(&str, &str, &[&str]); 4] = [
    ("ipv4/ip_forward", "ipv4/conf", &["forwarding", "accept_redirects"]),
    ("ipv6/conf/all/forwarding", "ipv6/conf", &["forwarding", "accept_ra"]),
    ("bridge/bridge-nf-call-iptables", "", &[]),
    ("bridge/bridge-nf-call-ip6tables", "", &[]),
];

/// Values by their path below [`ROOT`].
type Values = BTreeMap<String, String>;

/// The state of a network namespace before its first cluster started.
#[derive(Serialize, Deserialize)]
struct Record {
    /// The namespace's inode.
    namespace: u64,
    values: Values,
    bridges: BTreeSet<String>,
}

/// Records the sysctls for the cluster with this ID. A running cluster has changed them, so its record is copied.
pub fn record(id: &str) -> anyhow::Result<()> {
    let record = match find_record()? {
        Some(record) => record,
        None => Record { namespace: namespace()?, values: read(), bridges: bridges()? },
    };
    fs::create_dir_all(RUN_DIR).context(RUN_DIR)?;
    write_json(&record_file(id), &record)
}

/// Restores the sysctls that this cluster recorded, unless another cluster still runs. Its interfaces must be gone.
pub(crate) fn restore(id: &str) -> anyhow::Result<()> {
    let file = record_file(id);
    let Some(record) = read_json::<Record>(&file)? else { return Ok(()) };
    // Before looking for others, so that one of two clusters that stop together finds none.
    fs::remove_file(&file).with_context(|| file.display().to_string())?;
    if record.namespace != namespace()? || find_record()?.is_some() {
        return Ok(());
    }
    let current = read();
    let mut changes = switches_to_restore(&record.values, &current);
    // Docker and libvirt enable forwarding when they create their bridge, and would not notice that it was turned off.
    if let Some(bridge) = bridges()?.difference(&record.bridges).next().filter(|_| !changes.is_empty()) {
        crate::notices::warn(format_args!(
            "IP forwarding stays on, because the bridge {bridge} was created meanwhile and may need it"
        ));
        changes.clear();
    }
    let close_wait = record.values.get(CLOSE_WAIT).map_or(DEFAULT_CLOSE_WAIT, String::as_str);
    changes.extend(current.get(CLOSE_WAIT).filter(|value| *value != close_wait).map(|_| (CLOSE_WAIT, close_wait)));
    for (name, value) in changes {
        let file = Path::new(ROOT).join(name);
        if read_value(&file).is_some_and(|current| current != value) {
            fs::write(&file, value).with_context(|| format!("failed to restore {}", file.display()))?;
        }
    }
    Ok(())
}

/// The writes that turn off the [`SWITCHES`] that were off before. Each precedes the sysctls that it changes.
fn switches_to_restore<'a>(before: &'a Values, current: &Values) -> Vec<(&'a str, &'a str)> {
    let mut changes = Vec::new();
    for (switch, directory, _) in SWITCHES {
        if before.get(switch).is_some_and(|value| value == "0") && current.get(switch).is_some_and(|value| value != "0")
        {
            changes.push((switch, "0"));
            let dependent = before.iter().filter(|(name, _)| !directory.is_empty() && name.starts_with(directory));
            changes.extend(dependent.map(|(name, value)| (name.as_str(), value.as_str())));
        }
    }
    changes
}

fn read() -> Values {
    let mut names = vec![CLOSE_WAIT.to_owned()];
    for (switch, directory, dependent) in SWITCHES {
        names.push(switch.to_owned());
        for interface in fs::read_dir(Path::new(ROOT).join(directory)).into_iter().flatten().flatten() {
            names
                .extend(dependent.iter().map(|name| format!("{directory}/{}/{name}", interface.file_name().display())));
        }
    }
    names.into_iter().filter_map(|name| read_value(&Path::new(ROOT).join(&name)).map(|value| (name, value))).collect()
}

fn read_value(file: &Path) -> Option<String> {
    fs::read_to_string(file).ok().map(|value| value.trim().to_owned())
}

fn bridges() -> anyhow::Result<BTreeSet<String>> {
    let list = super::run("ip", &["-brief", "link", "show", "type", "bridge"])?;
    Ok(list.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect())
}

fn namespace() -> anyhow::Result<u64> {
    const FILE: &str = "/proc/thread-self/ns/net";
    Ok(fs::metadata(FILE).context(FILE)?.ino())
}

fn record_file(id: &str) -> PathBuf {
    Path::new(RUN_DIR).join(format!("{RECORD_PREFIX}{id}.json"))
}

/// The record of any cluster in this network namespace.
fn find_record() -> anyhow::Result<Option<Record>> {
    let namespace = namespace()?;
    let files = fs::read_dir(RUN_DIR).into_iter().flatten().flatten();
    let files = files.filter(|file| file.file_name().to_string_lossy().starts_with(RECORD_PREFIX));
    let mut records = files.filter_map(|file| read_json::<Record>(&file.path()).ok().flatten());
    Ok(records.find(|record| record.namespace == namespace))
}

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};

    use super::*;
    use crate::host::run;

    fn set(name: &str, value: &str) {
        fs::write(Path::new(ROOT).join(name), value).unwrap();
    }

    #[test]
    fn the_last_cluster_restores_forwarding_unless_a_new_bridge_may_need_it() {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        let [first, second] = ["first", "second"].map(|name| format!("{name}-{}", namespace().unwrap()));
        set("ipv4/ip_forward", "0");
        // The kernel overwrites these two whenever forwarding is switched.
        set("ipv4/conf/all/accept_redirects", "0");
        set("ipv4/conf/lo/forwarding", "1");
        let before = read();

        record(&first).unwrap();
        set("ipv4/ip_forward", "1");
        record(&first).unwrap();
        record(&second).unwrap();
        restore(&first).unwrap();
        assert_eq!(read()["ipv4/ip_forward"], "1");
        restore(&second).unwrap();
        assert_eq!(read(), before);

        record(&first).unwrap();
        set("ipv4/ip_forward", "1");
        run("ip", &["link", "add", "docker0", "type", "bridge"]).unwrap();
        restore(&first).unwrap();
        assert_eq!(read()["ipv4/ip_forward"], "1");
    }
}
