//! Reads a state directory, which works while the cluster is down.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
};

use trireme_machine::state::StateDir;

use super::archive::{Archive, MAX_LOG_BYTES};
use crate::inspect::redact::Secrets;

/// Remembers the cluster's keys, tokens and passwords.
pub(super) fn add_secrets(state: &StateDir, secrets: &mut Secrets) {
    let directories = [state.root().to_owned(), state.pki_dir(), state.root().join("postgres")];
    let files = directories.iter().flat_map(|directory| entries(directory));
    for path in files.filter(|path| path.is_file()) {
        let Ok(text) = tail(&path) else { continue };
        match name(&path) {
            "tokens.csv" => {
                text.lines().filter_map(|line| line.split(',').next()).for_each(|it| secrets.add(it.as_bytes()))
            }
            "password" | "database-password" => secrets.add(text.as_bytes()),
            // Its token is only the name of the Raft group, which interfaces share.
            "store.json" => {}
            _ => secrets.add_found_in(&text),
        }
    }
}

pub(super) fn component_logs(state: &StateDir, archive: &Archive) {
    let directory = state.processes().log_dir();
    if let Err(error) = fs::read_dir(&directory) {
        archive.note(format!("component logs: {}: {error}", directory.display()));
    }
    for log in entries(&directory).iter().filter(|path| name(path).ends_with(".log") || name(path).ends_with(".log.1"))
    {
        copy(log, &["logs", name(log)], archive);
    }
}

/// Copies the logs in the kubelets' directories of the Pods that `is_wanted` by namespace and name.
pub(super) fn pod_logs(state: &StateDir, archive: &Archive, is_wanted: impl Fn(&str, &str) -> bool) {
    // A joined node has its files at the top.
    let nodes = entries(&state.root().join("nodes")).into_iter().chain([state.root().to_owned()]);
    for pod in nodes.flat_map(|node| entries(&node.join("pod-logs"))) {
        let [namespace, pod_name, uid] = Vec::from_iter(name(&pod).split('_'))[..] else { continue };
        for container in entries(&pod).iter().filter(|_| is_wanted(namespace, pod_name)) {
            for log in entries(container).iter().filter(|log| name(log).ends_with(".log")) {
                let file = format!("{}.{uid}.{}", name(container), name(log));
                copy(log, &["pods", namespace, pod_name, &file], archive);
            }
        }
    }
}

fn copy(log: &Path, target: &[&str], archive: &Archive) {
    match (!archive.is_full()).then(|| tail(log)) {
        Some(Ok(text)) => archive.log(target, &text),
        Some(Err(error)) => archive.note(format!("{}: {error}", log.display())),
        None => {}
    }
}

/// The last whole lines of a file, with a margin that [`Archive::log`] cuts off.
fn tail(path: &Path) -> io::Result<String> {
    let (mut file, limit, mut bytes) = (File::open(path)?, MAX_LOG_BYTES as u64 + (64 << 10), Vec::new());
    let start = file.metadata()?.len().saturating_sub(limit);
    file.seek(io::SeekFrom::Start(start))?;
    file.take(limit).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(if start == 0 { &text } else { text.split_once('\n').unwrap_or_default().1 }.to_owned())
}

/// Leaves out symlinks, which could lead to any file of the host.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_file() || kind.is_dir())).map(|it| it.path()).collect()
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
