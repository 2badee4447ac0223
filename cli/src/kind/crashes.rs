//! Finds the components of this node that keep exiting.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
};

use trireme_machine::binaries;

pub(super) const POD_LOGS: &str = "/var/log/pods";
const CONTROL_PLANE: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];
/// A component may exit once because it started before another one.
const RESTARTS: u32 = 2;
const SHOWN_LINES: usize = 10;

/// A component that keeps exiting, and its log.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Crash {
    component: &'static str,
    log: Vec<String>,
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} does not start. Its log ends with:", self.component)?;
        self.log[self.log.len().saturating_sub(SHOWN_LINES)..].iter().try_for_each(|line| write!(f, "\n  {line}"))
    }
}

/// Reads the kubelet's files `POD/CONTAINER/RESTARTS.log`, since the API server may be the one that is down.
pub(super) fn of_static_pods(pod_logs: &Path) -> Vec<Crash> {
    let crash = |pod: &Path, component| {
        let directory = pod.join(component);
        let restarts = entries(&directory).filter_map(|file| file.file_stem()?.to_str()?.parse::<u32>().ok()).max()?;
        let ended = (restarts >= RESTARTS).then(|| directory.join(format!("{}.log", restarts - 1)))?;
        let text = fs::read_to_string(ended).ok()?;
        // Each line starts with the time, the stream and a tag.
        let log = text.lines().filter_map(|line| line.splitn(4, ' ').nth(3)).map(str::to_owned).collect();
        Some(Crash { component, log })
    };
    entries(pod_logs).flat_map(|pod| CONTROL_PLANE.map(|component| crash(&pod, component))).flatten().collect()
}

pub(super) fn of_kubelet() -> Option<Crash> {
    let restarts = output("systemctl", &["show", "--value", "--property=NRestarts", "kubelet"])?;
    if restarts.trim().parse::<u32>().ok()? <= RESTARTS {
        return None;
    }
    let log = output("journalctl", &["--output=cat", "--identifier=kubelet"])?;
    Some(Crash { component: "kubelet", log: log.lines().map(str::to_owned).collect() })
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn output(binary: &str, arguments: &[&str]) -> Option<String> {
    Some(String::from_utf8_lossy(&binaries::plain_command(binary).args(arguments).output().ok()?.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_control_plane_container_that_keeps_exiting_is_reported() {
        let logs = tempfile::tempdir().unwrap();
        for (container, restarts) in [("kube-scheduler", 2), ("etcd", 1), ("coredns", 5)] {
            let directory = logs.path().join(format!("kube-system_{container}-a_1/{container}"));
            fs::create_dir_all(&directory).unwrap();
            let line = "2027-01-02T03:04:05.6Z stderr F error: unknown flag\n";
            fs::write(directory.join(format!("{}.log", restarts - 1)), line).unwrap();
            fs::write(directory.join(format!("{restarts}.log")), "").unwrap();
        }
        let crashes = Vec::from_iter(of_static_pods(logs.path()).iter().map(ToString::to_string));
        assert_eq!(crashes, ["kube-scheduler does not start. Its log ends with:\n  error: unknown flag"]);
    }
}
