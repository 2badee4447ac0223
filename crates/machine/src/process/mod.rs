//! The processes of a state directory: started detached, and found again through their pid files.

pub mod control;
pub mod environment;
pub mod pid;
pub mod probe;

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{MetadataExt as _, OpenOptionsExt as _},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::Context as _;
use nix::{
    errno::Errno,
    sys::signal::{self, Signal},
    unistd::Pid,
};
use serde::{Deserialize, Serialize};
use trireme_cluster::{Process, ReadinessCheck};

pub use self::control::{ProcessStatus, Status};
use self::pid::Handle;
use crate::{binaries, state};

/// The agent's name among the processes.
pub const AGENT: &str = "agent";
/// The interval at which commands poll.
pub const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);
/// The environment variable that marks every process of a cluster with its state directory.
const STATE_DIR_ENV: &str = "TRIREME_STATE_DIR";

/// The processes of a state directory.
#[derive(Debug, Clone)]
pub struct Processes {
    root: PathBuf,
}

/// The contents of a pid file. Earlier versions wrote only the first fields.
#[derive(Debug, Serialize, Deserialize)]
struct PidFile {
    #[serde(flatten)]
    handle: Handle,
    program: PathBuf,
    #[serde(default)]
    arguments: Vec<String>,
    file: Option<FileId>,
    ready: Option<ReadinessCheck>,
    boot: Option<String>,
    /// The state directory that it was written in.
    root: Option<PathBuf>,
    #[serde(default)]
    keys: String,
}

/// Identifies a file's version. A rebuild gives another file or a later modification time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileId {
    device: u64,
    inode: u64,
    /// Seconds and nanoseconds.
    modified: (i64, i64),
}

impl FileId {
    /// The current version of a file.
    pub fn of(path: &Path) -> std::io::Result<Self> {
        let meta = fs::metadata(path)?;
        Ok(Self { device: meta.dev(), inode: meta.ino(), modified: (meta.mtime(), meta.mtime_nsec()) })
    }
}

impl Processes {
    /// The processes of the state directory with this canonical path, which need not exist any more.
    #[must_use]
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    /// The state directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The directory of the pid files, and of the agent's own.
    #[must_use]
    pub fn directory(&self) -> PathBuf {
        self.root.join("pids")
    }

    /// The directory of the logs.
    #[must_use]
    pub fn log_dir(&self) -> PathBuf {
        self.root.join("logs")
    }

    /// The log of a process.
    #[must_use]
    pub fn log_file(&self, name: &str) -> PathBuf {
        self.log_dir().join(format!("{name}.log"))
    }

    /// The end of a log, for a message about a failure.
    #[must_use]
    pub fn log_tail(&self, name: &str) -> String {
        let log = self.log_file(name);
        let text = String::from_utf8_lossy(&fs::read(&log).unwrap_or_default()).into_owned();
        // For invalid flags, the error comes first and is followed by the usage.
        let lines: Vec<&str> = text.lines().rev().filter(|line| !line.trim().is_empty()).take(6).collect();
        format!("last lines of {}:\n{}", log.display(), lines.into_iter().rev().collect::<Vec<_>>().join("\n"))
    }

    /// Starts a process with its own log file, unless it is running.
    ///
    /// # Errors
    /// It cannot be started or recorded.
    pub fn start(&self, process: &Process) -> anyhow::Result<()> {
        if self.find(&process.name).is_none() {
            self.spawn(process, true)?.1?;
        }
        Ok(())
    }

    /// Starts a process. Returns it, and whether its pid file was written.
    pub fn spawn(&self, process: &Process, has_log_file: bool) -> anyhow::Result<(Handle, anyhow::Result<()>)> {
        let mut command = command(process);
        for name in environment::not_inherited() {
            command.env_remove(name);
        }
        command.envs(process.environment.iter().cloned()).env(STATE_DIR_ENV, &self.root);
        command.args(&process.arguments).current_dir("/").stdin(Stdio::null()).process_group(0);
        if has_log_file {
            let log = self.log_file(&process.name);
            let open = || {
                control::create_child_dir(&self.log_dir())?;
                fs::File::options().create(true).append(true).mode(0o600).open(&log)
            };
            let out = open().with_context(|| log.display().to_string())?;
            command.stdout(out.try_clone()?).stderr(out);
        }
        let file = FileId::of(&process.binary).ok();
        let child = command.spawn().with_context(|| format!("cannot start {}", process.binary.display()))?;
        let handle = Handle::of(child.id().cast_signed()).context("/proc does not show the new process")?;
        Ok((handle, self.record(process, handle, file)))
    }

    /// Writes a pid file.
    pub fn record(&self, process: &Process, handle: Handle, file: Option<FileId>) -> anyhow::Result<()> {
        let record = PidFile {
            handle,
            program: process.binary.clone(),
            arguments: process.arguments.clone(),
            file,
            ready: Some(process.ready.clone()),
            boot: Some(pid::boot_id()),
            root: Some(self.root.clone()),
            keys: process.keys.clone(),
        };
        control::write(&self.pid_file(&process.name), &record)
    }

    /// The pid of a process, if it is running.
    #[must_use]
    pub fn pid(&self, name: &str) -> Option<i32> {
        self.find(name).map(|handle| handle.pid)
    }

    /// The named process, if it is running.
    pub fn find(&self, name: &str) -> Option<Handle> {
        self.read_live(name).map(|record| record.handle)
    }

    /// The readiness check that was recorded when a process was started.
    #[must_use]
    pub fn readiness(&self, name: &str) -> Option<ReadinessCheck> {
        self.read(name)?.ready
    }

    /// How the running process differs from this specification; `None` if it matches or is not running.
    #[must_use]
    pub fn drift(&self, process: &Process) -> Option<&'static str> {
        let PidFile { program, arguments, file, keys, .. } = self.read_live(&process.name)?;
        let rebuilt = program != process.binary || FileId::of(&process.binary).is_ok_and(|new| file != Some(new));
        match (file.is_some() && arguments != process.arguments, rebuilt) {
            (false, false) => (!keys.is_empty() && keys != process.keys).then_some("its keys changed"),
            (true, false) => Some("its flags changed"),
            (false, true) => Some("its binary changed"),
            (true, true) => Some("its flags and its binary changed"),
        }
    }

    /// The names of the processes that were started and not stopped.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn names(&self) -> anyhow::Result<Vec<String>> {
        self.names_with_extension("json")
    }

    pub(crate) fn names_with_extension(&self, extension: &str) -> anyhow::Result<Vec<String>> {
        let list = |directory| fs::read_dir(directory)?.collect::<Result<Vec<_>, _>>();
        let entries = state::if_exists(&self.directory(), list)?.unwrap_or_default();
        let name = |entry: fs::DirEntry| {
            Some(entry.file_name().to_str()?.strip_suffix(extension)?.strip_suffix('.')?.to_owned())
        };
        let mut names: Vec<String> = entries.into_iter().filter_map(name).collect();
        names.sort();
        Ok(names)
    }

    /// The names of those that are running.
    ///
    /// # Errors
    /// As for [`Self::names`].
    pub fn running(&self) -> anyhow::Result<Vec<String>> {
        Ok(self.names()?.into_iter().filter(|name| self.find(name).is_some()).collect())
    }

    /// The paths that the state directory had when its running processes were started, if it has moved since.
    ///
    /// # Errors
    /// As for [`Self::names`].
    pub fn former_roots(&self) -> anyhow::Result<BTreeSet<PathBuf>> {
        let roots = self.names()?.into_iter().filter_map(|name| state_dir_of(self.pid(&name)?));
        Ok(roots.filter(|root| *root != self.root).collect())
    }

    /// Whether any process was started from this path and is running, with or without a pid file.
    ///
    /// # Errors
    /// `/proc` cannot be read.
    pub fn any_started_here(&self) -> anyhow::Result<bool> {
        Ok(!self.started_here()?.is_empty())
    }

    fn started_here(&self) -> anyhow::Result<Vec<Handle>> {
        let own = std::process::id().cast_signed();
        let pids =
            fs::read_dir("/proc").context("/proc")?.flatten().filter_map(|e| e.file_name().to_str()?.parse().ok());
        let matching = pids.filter(|pid| *pid != own && state_dir_of(*pid).as_ref() == Some(&self.root));
        Ok(matching.filter_map(Handle::of).filter(|handle| handle.is_running()).collect())
    }

    /// Stops the named processes concurrently, and removes their pid files. An agent that still has one in its plan
    /// starts it again, unless it is [held](Self::hold).
    ///
    /// # Errors
    /// A process cannot be signaled, or its pid file cannot be removed.
    pub fn stop(&self, names: &[String]) -> anyhow::Result<()> {
        let own = std::process::id().cast_signed();
        pid::stop(&Vec::from_iter(names.iter().filter_map(|name| self.find(name)).filter(|handle| handle.pid != own)))?;
        names.iter().try_for_each(|name| state::remove_file(&self.pid_file(name)))
    }

    /// Stops the processes that have no pid file, such as containerd's shims. Returns their count.
    ///
    /// # Errors
    /// A process cannot be signaled.
    pub fn stop_orphans(&self) -> anyhow::Result<usize> {
        let orphans = self.started_here()?;
        // A shim without its containerd has nothing to clean up, and ignores SIGTERM.
        orphans.iter().filter(|orphan| is_shim(orphan.pid)).try_for_each(|shim| shim.signal(Signal::SIGKILL))?;
        pid::stop(&orphans).map(|()| orphans.len())
    }

    fn pid_file(&self, name: &str) -> PathBuf {
        self.directory().join(format!("{name}.json"))
    }

    fn read(&self, name: &str) -> Option<PidFile> {
        // If a power failure left the file unreadable, the process is gone too.
        state::read_json(&self.pid_file(name)).ok().flatten()
    }

    fn read_live(&self, name: &str) -> Option<PidFile> {
        let is_live = |record: &PidFile| {
            record.handle.is_running() && record.boot.as_ref().is_none_or(|boot| *boot == pid::boot_id())
        };
        self.read(name).filter(|record| is_live(record) && !self.is_foreign(name, record))
    }

    /// Whether a pid file was copied from another state directory that still owns the process.
    fn is_foreign(&self, name: &str, record: &PidFile) -> bool {
        let pid = record.handle.pid;
        if signal::kill(Pid::from_raw(pid), None) == Err(Errno::EPERM) {
            return true;
        }
        // The path of the open log file follows a rename; the others do not.
        let log = fs::read_link(format!("/proc/{pid}/fd/1")).unwrap_or_default();
        let candidates = [log.ancestors().nth(2).map(Path::to_owned), state_dir_of(pid), record.root.clone()];
        let mut owners = candidates.into_iter().flatten().filter_map(|root| root.canonicalize().ok());
        let owner = owners.find(|root| Self::new(root).read(name).is_some_and(|other| other.handle.pid == pid));
        owner.is_some_and(|owner| owner != self.root)
    }
}

/// The binary, behind the wrappers that set its priority and namespace. Each wrapper keeps the pid.
fn command(process: &Process) -> Command {
    let mut wrappers = Vec::new();
    if process.niceness != 0 {
        wrappers.extend(["nice".to_owned(), "-n".to_owned(), process.niceness.to_string()]);
    }
    if let Some(namespace) = &process.namespace {
        wrappers.extend(["nsenter".to_owned(), format!("--net=/run/netns/{namespace}"), "--".to_owned()]);
    }
    let Some((first, arguments)) = wrappers.split_first() else { return binaries::plain_command(&process.binary) };
    let mut command = binaries::plain_command(first);
    command.args(arguments).arg(&process.binary);
    command
}

/// The state directory that a process was started from.
fn state_dir_of(pid: i32) -> Option<PathBuf> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let value =
        environment.split(|b| *b == 0).find_map(|v| v.strip_prefix(STATE_DIR_ENV.as_bytes())?.strip_prefix(b"="))?;
    Some(OsStr::from_bytes(value).into())
}

fn is_shim(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.starts_with("containerd-shim"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper(binary: &str, argument: &str) -> Process {
        Process::new("sleeper", binary, &[argument], ReadinessCheck::Tcp(1))
    }

    fn state(parent: &tempfile::TempDir, name: &str) -> Processes {
        let root = parent.path().canonicalize().unwrap().join(name);
        fs::create_dir(&root).unwrap();
        Processes::new(&root)
    }

    fn stop_all(processes: &Processes) {
        processes.stop(&processes.names().unwrap()).unwrap();
    }

    #[test]
    fn a_process_is_started_once_and_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let (processes, sleeper) = (state(&directory, "a"), sleeper("/bin/sleep", "600"));
        processes.start(&sleeper).unwrap();
        let pid = processes.pid("sleeper").unwrap();
        processes.start(&sleeper).unwrap();
        assert_eq!((processes.pid("sleeper"), processes.names().unwrap()), (Some(pid), vec!["sleeper".to_owned()]));
        stop_all(&processes);
        assert!(!pid::is_running(pid) && processes.names().unwrap().is_empty());
    }

    #[test]
    fn changed_flags_and_rebuilt_binaries_are_detected() {
        let directory = tempfile::tempdir().unwrap();
        let processes = state(&directory, "a");
        let binary = directory.path().join("program").display().to_string();
        fs::copy("/bin/sleep", &binary).unwrap();
        let started = sleeper(&binary, "600");
        assert_eq!(processes.drift(&started), None, "the process is not running");
        processes.start(&started).unwrap();
        assert_eq!(processes.drift(&started), None);
        assert_eq!(processes.drift(&sleeper(&binary, "601")), Some("its flags changed"));
        fs::copy("/bin/sleep", directory.path().join("new")).unwrap();
        fs::rename(directory.path().join("new"), &binary).unwrap();
        assert_eq!(processes.drift(&started), Some("its binary changed"));
        assert_eq!(processes.drift(&sleeper(&binary, "601")), Some("its flags and its binary changed"));
        fs::remove_file(&binary).unwrap();
        assert_eq!(processes.drift(&started), None, "a missing binary is not a change");
        stop_all(&processes);
    }

    #[test]
    fn a_process_without_a_pid_file_is_found_and_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let [processes, other] = ["a", "b"].map(|name| state(&directory, name));
        processes.start(&sleeper("/bin/sleep", "600")).unwrap();
        other.start(&sleeper("/bin/sleep", "600")).unwrap();
        let orphan = processes.pid("sleeper").unwrap();
        fs::remove_file(processes.pid_file("sleeper")).unwrap();
        assert_eq!(processes.stop_orphans().unwrap(), 1);
        assert!(!pid::is_running(orphan));
        assert!(other.pid("sleeper").is_some(), "another cluster's process must keep running");
        stop_all(&other);
    }

    #[test]
    fn processes_belong_to_a_moved_directory_but_not_to_a_copy() {
        let directory = tempfile::tempdir().unwrap();
        let [original, copy, moved] = ["a", "b", "c"].map(|name| state(&directory, name));
        original.start(&sleeper("/bin/sleep", "600")).unwrap();
        fs::create_dir(copy.directory()).unwrap();
        fs::copy(original.pid_file("sleeper"), copy.pid_file("sleeper")).unwrap();
        let counts = || [&original, &copy, &moved].map(|processes| processes.running().unwrap().len());
        assert_eq!(counts(), [1, 0, 0]);
        fs::rename(&original.root, &moved.root).unwrap();
        assert_eq!(counts(), [0, 0, 1]);
        assert_eq!(moved.former_roots().unwrap(), [original.root.clone()].into());
        // A move to another file system is a copy and a deletion.
        fs::remove_dir_all(&moved.root).unwrap();
        assert_eq!(counts(), [0, 1, 0]);
        stop_all(&copy);
    }

    #[test]
    fn a_pid_file_names_one_process_of_one_boot() {
        let directory = tempfile::tempdir().unwrap();
        let (processes, own) = (state(&directory, "a"), Handle::of(std::process::id().cast_signed()).unwrap());
        let find = |record: serde_json::Value| {
            control::write(&processes.pid_file("old"), &record).unwrap();
            processes.find("old")
        };
        let first_release = serde_json::json!({"pid": own.pid, "start": own.start, "program": "/x"});
        assert_eq!(find(first_release), Some(own));
        assert_eq!(find(serde_json::json!({"pid": own.pid, "start": 1, "program": "/x"})), None);
        assert_eq!(find(serde_json::json!({"pid": own.pid, "start": own.start, "program": "/x", "boot": "b"})), None);
    }
}
