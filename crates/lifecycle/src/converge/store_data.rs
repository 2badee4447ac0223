//! Keeps a store that has lost its data from starting as a new, empty cluster.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::bail;
use trireme_cluster::{Process, ReadinessCheck, Spec, service_name, store_port_name};
use trireme_machine::{
    shell::{self, state_dir_flag},
    state::StateDir,
};

use super::{Selection, ports::Ports, store_identity::StoreIdentity};

/// What is left of the store's data.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StoreData {
    /// Every member has its data, or the store is new.
    Complete,
    /// A minority has lost its data, and gets it from the others.
    Degraded { warning: String },
    /// Only these members may start, so that their data can be saved. The others could form a quorum without it.
    Survivors { members: Vec<u8>, warning: String },
}

impl StoreData {
    /// Fails if starting the requested components could create an empty store in place of one that had data.
    pub(super) fn check(state: &StateDir, spec: &Spec, selection: &Selection) -> anyhow::Result<Self> {
        let Some(cluster) = state.cluster()? else { return Ok(Self::Complete) };
        let (members, lost): (Vec<u8>, Vec<u8>) =
            (1..=cluster.store_members).partition(|n| has_data(&data_dir(state, spec, &format!("store-{n}"))));
        if !had_data(state)? || lost.is_empty() || !selection.has("store") {
            return Ok(Self::Complete);
        }
        let directories: Vec<_> =
            lost.iter().map(|n| data_dir(state, spec, &format!("store-{n}")).display().to_string()).collect();
        let (missing, flag) =
            (format!("the store's data is missing from {}", directories.join(", ")), state_dir_flag(state));
        if let Some(member) = cluster.member.as_ref().filter(|_| state.processes().known_servers().len() > 1) {
            bail!(
                "{missing}.\nPut the data back. Or run `trireme remove {}` on another machine of the control plane, and on \
                 this one run `trireme down{flag}`, move the state directory aside, and join again.",
                member.name
            );
        }
        if members.len() > lost.len() {
            let remedy = format!("if the member does not become ready, run `trireme down{flag}` and `up` again");
            return Ok(Self::Degraded { warning: format!("{missing}; it is copied from the other members; {remedy}") });
        }
        let restore = format!(
            "run `trireme down{flag}`, move {} aside, and run `trireme restore FILE{flag}`",
            shell::quoted(state.root())
        );
        if members.is_empty() {
            bail!(
                "{missing}; refusing to start an empty cluster in its place.\n\
                 Put the data back, or restore a backup: {restore}.\n\
                 To start over, run `trireme down{flag}` and delete the state directory."
            );
        }
        let save = format!("`trireme backup FILE --allow-stale{flag}`");
        if !selection.is_only("store") {
            bail!(
                "{missing}, and the other members are not a quorum.\n\
                 Put the data back, or save what is left with `trireme up --only store{flag}` and {save}. Then {restore}."
            );
        }
        Ok(Self::Survivors { members, warning: format!("{missing}; starting only the other members, for {save}") })
    }

    pub(super) fn warning(&self) -> Option<&str> {
        match self {
            Self::Complete => None,
            Self::Degraded { warning } | Self::Survivors { warning, .. } => Some(warning),
        }
    }

    /// Leaves only the survivors, if there is no quorum. They never report that they are ready.
    pub(super) fn restrict(&self, processes: &mut Vec<Process>, ports: &Ports) -> anyhow::Result<()> {
        let Self::Survivors { members, .. } = self else { return Ok(()) };
        for mut process in std::mem::take(processes) {
            if let Some(n) = members.iter().find(|n| process.name == format!("store-{n}")) {
                process.ready = ReadinessCheck::Tcp(ports.get(&store_port_name("store", *n))?);
                processes.push(process);
            }
        }
        Ok(())
    }
}

/// Whether the store has ever had data.
pub fn had_data(state: &StateDir) -> anyhow::Result<bool> {
    // Earlier versions recorded nothing, but a member that was started has a log.
    let has_log = || state.processes().log_file("store-1").exists();
    Ok(state.cluster()?.is_some_and(|cluster| cluster.was_up)
        || StoreIdentity::had_data(state)?.unwrap_or_else(has_log))
}

/// Keeps the agent from restarting a member whose data has disappeared. Only `up` may, after [`StoreData::check`].
pub(super) fn guard(state: &StateDir, spec: &Spec, processes: &mut [Process]) {
    for member in processes.iter_mut().filter(|process| service_name(&process.name) == "store") {
        let log = data_dir(state, spec, &member.name).join("wal");
        member.requires = has_files(&log).then_some(ReadinessCheck::Files(log));
    }
}

/// Records that the store has data, once a quorum of its members does.
pub(super) fn record(state: &StateDir, spec: &Spec, members: u8) -> anyhow::Result<()> {
    let with_data = (1..=members).filter(|n| has_data(&data_dir(state, spec, &format!("store-{n}")))).count();
    if with_data > usize::from(members / 2) { StoreIdentity::record_data(state) } else { Ok(()) }
}

/// The data directory of a store member, such as `store-1`.
pub fn data_dir(state: &StateDir, spec: &Spec, member: &str) -> PathBuf {
    // Services run in the root directory.
    spec.setting("store", "data-dir").map_or_else(|| state.data_dir(member), |path| Path::new("/").join(path))
}

/// Whether a member has a log, a snapshot or the data of a restore.
fn has_data(dir: &Path) -> bool {
    dir.join("restore.seed").exists() || has_files(&dir.join("wal")) || has_files(&dir.join("snap"))
}

/// An unreadable directory is left for the store to report.
fn has_files(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(entries) => entries.flatten().any(|entry| entry.metadata().is_ok_and(|metadata| metadata.len() > 0)),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use trireme_machine::state::LocalCluster;

    use super::*;
    use crate::converge::selection::only;

    /// A cluster that was never fully up, whose listed members have data.
    fn cluster(root: &Path, store_members: u8, with_data: &[u8]) -> StateDir {
        let state = StateDir::open(root).unwrap();
        let (id, nodes) = (state.id(), [].into());
        let cluster = LocalCluster::new(id, [0; 3], store_members, nodes);
        state.write_cluster(&cluster).unwrap();
        for wal in with_data.iter().map(|n| state.data_dir(&format!("store-{n}")).join("wal")) {
            fs::create_dir_all(&wal).unwrap();
            fs::write(wal.join("1.wal"), "entries").unwrap();
        }
        state
    }

    fn write_log(state: &StateDir) {
        fs::create_dir_all(state.processes().log_dir()).unwrap();
        fs::write(state.processes().log_file("store-1"), "").unwrap();
    }

    #[test]
    fn a_failed_first_start_is_retried_but_an_emptied_store_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let (state, spec) = (cluster(root.path(), 1, &[]), Spec::default());
        let check = || StoreData::check(&state, &spec, &only("", &spec));
        state.write_ports(&[("store-peer".to_owned(), 1)].into()).unwrap();
        StoreIdentity::open(&state, &state.cluster().unwrap().unwrap()).unwrap();
        write_log(&state);
        record(&state, &spec, 1).unwrap();
        assert_eq!(check().unwrap(), StoreData::Complete);

        record(&cluster(root.path(), 1, &[1]), &spec, 1).unwrap();
        assert_eq!(check().unwrap(), StoreData::Complete);
        fs::remove_dir_all(state.processes().log_dir()).unwrap();
        fs::write(state.data_dir("store-1").join("wal/1.wal"), "").unwrap();
        assert!(check().unwrap_err().to_string().contains("trireme restore"));
    }

    #[test]
    fn a_lost_minority_recovers_and_a_lost_majority_starts_only_for_a_backup() {
        let check = |with_data: &[u8], components: &str| {
            let root = tempfile::tempdir().unwrap();
            let state = cluster(root.path(), 3, with_data);
            write_log(&state);
            StoreData::check(&state, &Spec::default(), &only(components, &Spec::default()))
                .map_err(|error| error.to_string())
        };
        assert!(matches!(check(&[1, 3], ""), Ok(StoreData::Degraded { .. })));
        assert!(check(&[2], "").unwrap_err().contains("--allow-stale"));
        assert!(matches!(check(&[2], "store"), Ok(StoreData::Survivors { members, .. }) if members == [2]));
        assert!(check(&[], "store").unwrap_err().contains("refusing to start an empty cluster"));
    }
}
