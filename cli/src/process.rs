//! A cluster's processes: started detached, identified by PID and start time, and stopped in order.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fmt, fs,
    net::Ipv4Addr,
    os::unix::ffi::OsStrExt as _,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use nix::{
    sys::signal::{self, Signal},
    unistd::Pid,
};
use serde::{Deserialize, Serialize};

use crate::{
    binaries,
    state::{self, StateDir},
};

/// How long a process may take to exit after SIGTERM.
const STOP_GRACE: Duration = Duration::from_secs(20);
/// The environment variable that marks every process of a cluster with its state directory.
const STATE_DIR_ENV: &str = "TRIREME_STATE_DIR";
/// Variables that refer to the caller's session. containerd and runc create temporary files in `XDG_RUNTIME_DIR`, which
/// is deleted at logout.
const SESSION_VARIABLES: [&str; 3] = ["XDG_RUNTIME_DIR", "DBUS_SESSION_BUS_ADDRESS", "NOTIFY_SOCKET"];
/// The niceness of a high-priority process, which then gets 28 times the CPU share of a normal one. A burst of Pod
/// starts makes some 60 processes of the container runtime runnable at once.
pub(crate) const HIGH_PRIORITY: i8 = -15;
/// The polling interval.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The specification of a process to start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Process {
    /// Unique in the cluster: names the log and the pid file.
    pub(crate) name: String,
    /// The binary.
    pub(crate) binary: PathBuf,
    /// Its arguments.
    pub(crate) arguments: Vec<String>,
    /// Variables added to its environment.
    pub(crate) environment: Vec<(String, String)>,
    /// The network namespace it runs in, `None` for this machine's.
    pub(crate) namespace: Option<String>,
    /// Its niceness. A negative one needs root.
    pub(crate) niceness: i8,
    /// Its readiness check.
    pub(crate) ready: ReadinessCheck,
}

/// A readiness check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadinessCheck {
    /// `GET http://address:port/readyz` returns 200.
    Http(Ipv4Addr, u16),
    /// `GET https://127.0.0.1:port/readyz` returns 200, verified with this CA.
    Https(u16, PathBuf),
    /// The port accepts connections.
    Tcp(u16),
    /// A CRI runtime responds on the socket.
    Socket(PathBuf),
}

impl fmt::Display for ReadinessCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(address, port) => write!(f, "http://{address}:{port}"),
            Self::Https(port, _) => write!(f, "https://127.0.0.1:{port}"),
            Self::Tcp(port) => write!(f, "127.0.0.1:{port}"),
            Self::Socket(path) => write!(f, "{}", path.display()),
        }
    }
}

/// The contents of a pid file.
#[derive(Debug, Serialize, Deserialize)]
struct PidFile {
    pid: i32,
    /// The start time (field 22 of `/proc/<pid>/stat`), which detects a reused pid.
    start: u64,
    program: PathBuf,
    #[serde(default)]
    arguments: Vec<String>,
    /// The identity of the binary's file. Absent in pid files from earlier versions.
    #[serde(default)]
    file: Option<FileId>,
    #[serde(default)]
    ready: Option<ReadinessCheck>,
}

/// Identifies a binary's file. A rebuild gives another file or a later modification time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct FileId {
    device: u64,
    inode: u64,
    /// Seconds and nanoseconds.
    modified: (i64, i64),
}

impl FileId {
    fn of(binary: &Path) -> Option<Self> {
        let meta = fs::metadata(binary).ok()?;
        Some(Self { device: meta.dev(), inode: meta.ino(), modified: (meta.mtime(), meta.mtime_nsec()) })
    }
}

impl Process {
    /// Marks the process as the cluster's, so that [`stop_orphans`] finds it without a pid file.
    pub(crate) fn with_state_dir(mut self, state: &StateDir) -> Self {
        self.environment.push((STATE_DIR_ENV.to_owned(), state.root().display().to_string()));
        self
    }

    /// Starts the process unless it is running. Returns whether it was started.
    pub(crate) fn start(&self, state: &StateDir) -> anyhow::Result<bool> {
        if pid(state, &self.name)?.is_some() {
            return Ok(false);
        }
        let log = state.log_file(&self.name);
        for directory in [log.parent(), Some(state.pid_dir().as_path())].into_iter().flatten() {
            fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        }
        let out = fs::File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&log)
            .with_context(|| log.display().to_string())?;
        let mut command = self.command();
        for name in SESSION_VARIABLES {
            command.env_remove(name);
        }
        command
            .args(&self.arguments)
            .envs(self.environment.iter().map(|(k, v)| (k, v)))
            .env(STATE_DIR_ENV, state.root())
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(out.try_clone()?)
            .stderr(out);
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let file_id = FileId::of(&self.binary);
        let child = command.spawn().with_context(|| format!("cannot start {}", self.binary.display()))?;
        let pid = i32::try_from(child.id())?;
        let Some(start) = start_time(pid) else {
            bail!("{} exited; {}", self.name, self.log_tail(state));
        };
        let record = PidFile {
            pid,
            start,
            program: self.binary.clone(),
            arguments: self.arguments.clone(),
            file: file_id,
            ready: Some(self.ready.clone()),
        };
        state::write_json(&pid_file_path(state, &self.name), &record)?;
        Ok(true)
    }

    /// The binary, behind the wrappers that set its priority and namespace. Each wrapper keeps the pid.
    pub(crate) fn command(&self) -> Command {
        let mut wrappers = Vec::new();
        if self.niceness != 0 {
            wrappers.extend(["nice".to_owned(), "-n".to_owned(), self.niceness.to_string()]);
        }
        if let Some(namespace) = &self.namespace {
            wrappers.extend(["nsenter".to_owned(), format!("--net=/run/netns/{namespace}"), "--".to_owned()]);
        }
        let Some((first, arguments)) = wrappers.split_first() else { return binaries::command(&self.binary) };
        let mut command = binaries::command(first);
        command.args(arguments).arg(&self.binary);
        command
    }

    /// Returns how the running process differs from this specification; `None` if it matches or is not running.
    pub(crate) fn drift(&self, state: &StateDir) -> Option<&'static str> {
        let PidFile { program, arguments, file, .. } = live_pid_file(state, &self.name)?;
        let rebuilt = program != self.binary || FileId::of(&self.binary).is_some_and(|current| file != Some(current));
        match (file.is_some() && arguments != self.arguments, rebuilt) {
            (false, false) => None,
            (true, false) => Some("its flags changed"),
            (false, true) => Some("its binary changed"),
            (true, true) => Some("its flags and its binary changed"),
        }
    }

    /// The end of its log, for a message about its failure.
    pub(crate) fn log_tail(&self, state: &StateDir) -> String {
        let log = state.log_file(&self.name);
        let text = fs::read_to_string(&log).unwrap_or_default();
        // For invalid flags, the error comes first and is followed by the usage.
        let lines: Vec<&str> = text.lines().rev().filter(|line| !line.trim().is_empty()).take(6).collect();
        format!("last lines of {}:\n{}", log.display(), lines.into_iter().rev().collect::<Vec<_>>().join("\n"))
    }
}

/// The pid of a process of the cluster, if it is running.
pub(crate) fn pid(state: &StateDir, name: &str) -> anyhow::Result<Option<i32>> {
    Ok(live_pid_file(state, name).map(|record| record.pid))
}

/// The readiness check that was recorded when a process was started.
pub(crate) fn readiness(state: &StateDir, name: &str) -> Option<ReadinessCheck> {
    read_pid_file(state, name)?.ready
}

fn read_pid_file(state: &StateDir, name: &str) -> Option<PidFile> {
    // If a power failure left the file unreadable, the process is still found by its `STATE_DIR_ENV` variable.
    state::read_json(&pid_file_path(state, name)).ok().flatten()
}

fn live_pid_file(state: &StateDir, name: &str) -> Option<PidFile> {
    read_pid_file(state, name)
        .filter(|record| start_time(record.pid) == Some(record.start) && !is_foreign(state, name, record.pid))
}

/// Whether a pid file was copied from another state directory that still owns the process.
fn is_foreign(state: &StateDir, name: &str, pid: i32) -> bool {
    if signal::kill(Pid::from_raw(pid), None) == Err(nix::errno::Errno::EPERM) {
        return true;
    }
    let owner_at = |root: &Path| {
        StateDir::existing(root).filter(|owner| read_pid_file(owner, name).is_some_and(|record| record.pid == pid))
    };
    // The path of the open log file follows a rename; the environment variable does not.
    let log = fs::read_link(format!("/proc/{pid}/fd/1")).unwrap_or_default();
    let owner = log.ancestors().nth(2).and_then(owner_at).or_else(|| owner_at(&state_dir_of(pid)?));
    owner.is_some_and(|owner| owner.root() != state.root())
}

/// The state directory that a process was started from.
fn state_dir_of(pid: i32) -> Option<PathBuf> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let value =
        environment.split(|b| *b == 0).find_map(|v| v.strip_prefix(STATE_DIR_ENV.as_bytes())?.strip_prefix(b"="))?;
    Some(OsStr::from_bytes(value).into())
}

/// The paths that the state directory had when its running processes were started, if it has moved since.
pub(crate) fn former_roots(state: &StateDir) -> anyhow::Result<BTreeSet<PathBuf>> {
    let roots = names(state)?.into_iter().filter_map(|name| state_dir_of(live_pid_file(state, &name)?.pid));
    Ok(roots.filter(|root| root != state.root()).collect())
}

/// The pid and start time of every process that was started from `root`, with or without a pid file.
pub(crate) fn find_by_state_dir(root: &Path) -> anyhow::Result<Vec<(i32, u64)>> {
    let self_pid = i32::try_from(std::process::id())?;
    let pids = fs::read_dir("/proc").context("/proc")?.flatten().filter_map(|e| e.file_name().to_str()?.parse().ok());
    let matching = pids.filter(|pid| *pid != self_pid && state_dir_of(*pid).as_deref() == Some(root));
    Ok(matching.filter_map(|pid| Some((pid, start_time(pid)?))).collect())
}

/// The service of a process: its name without the number.
pub(crate) fn service_name(process_name: &str) -> &str {
    process_name.trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches('-')
}

/// The names of every process that was started and not stopped.
pub(crate) fn names(state: &StateDir) -> anyhow::Result<Vec<String>> {
    let directory = state.pid_dir();
    if !directory.exists() {
        return Ok(Vec::new());
    }
    let mut names = Vec::new();
    for entry in fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        if path.extension().is_some_and(|e| e == "json")
            && let Some(stem) = path.file_stem()
        {
            names.push(stem.to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// The number of the cluster's processes that are running.
pub(crate) fn running_count(state: &StateDir) -> anyhow::Result<usize> {
    Ok(names(state)?.iter().filter(|name| live_pid_file(state, name).is_some()).count())
}

/// Whether any process of the cluster is running.
pub(crate) fn any_running(state: &StateDir) -> anyhow::Result<bool> {
    Ok(running_count(state)? > 0)
}

/// Stops the named processes concurrently, with SIGTERM and then SIGKILL after the grace period. Removes their pid
/// files.
pub(crate) fn stop(state: &StateDir, names: &[String]) -> anyhow::Result<()> {
    let mut running = Vec::new();
    for name in names {
        if let Some(pid) = pid(state, name)? {
            send_signal(pid, Signal::SIGTERM)?;
            running.push((name.clone(), pid));
        }
    }
    let deadline = Instant::now() + STOP_GRACE;
    while Instant::now() < deadline && running.iter().any(|(name, _)| matches!(pid(state, name), Ok(Some(_)))) {
        std::thread::sleep(POLL_INTERVAL);
    }
    for (name, original_pid) in running {
        if pid(state, &name)? == Some(original_pid) {
            send_signal(original_pid, Signal::SIGKILL)?;
        }
    }
    for name in names {
        let file = pid_file_path(state, name);
        match fs::remove_file(&file) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => bail!("{}: {e}", file.display()),
            _ => {}
        }
    }
    Ok(())
}

/// Stops the cluster's processes that have no pid file, because `up` was killed before writing it. Returns their
/// count.
pub(crate) fn stop_orphans(state: &StateDir) -> anyhow::Result<usize> {
    let orphans = find_by_state_dir(state.root())?;
    let is_alive = |(pid, start): &&(i32, u64)| start_time(*pid) == Some(*start);
    for (pid, _) in &orphans {
        // A shim without its containerd has nothing to clean up, and ignores SIGTERM.
        send_signal(*pid, if is_shim(*pid) { Signal::SIGKILL } else { Signal::SIGTERM })?;
    }
    let deadline = Instant::now() + STOP_GRACE;
    while Instant::now() < deadline && orphans.iter().any(|orphan| is_alive(&orphan)) {
        std::thread::sleep(POLL_INTERVAL);
    }
    for (pid, _) in orphans.iter().filter(is_alive) {
        send_signal(*pid, Signal::SIGKILL)?;
    }
    Ok(orphans.len())
}

fn is_shim(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.starts_with("containerd-shim"))
}

/// Whether the process exists and is not a zombie.
pub(crate) fn is_running(pid: i32) -> bool {
    start_time(pid).is_some()
}

/// Sends SIGTERM.
pub(crate) fn terminate(pid: i32) -> anyhow::Result<()> {
    send_signal(pid, Signal::SIGTERM)
}

/// Sends SIGHUP to a process of the cluster, if it is running.
pub(crate) fn reload(state: &StateDir, name: &str) -> anyhow::Result<()> {
    pid(state, name)?.map_or(Ok(()), |pid| send_signal(pid, Signal::SIGHUP))
}

/// Sends SIGKILL.
pub(crate) fn kill(pid: i32) -> anyhow::Result<()> {
    send_signal(pid, Signal::SIGKILL)
}

fn send_signal(pid: i32, signal: Signal) -> anyhow::Result<()> {
    match signal::kill(Pid::from_raw(pid), signal) {
        Ok(()) | Err(nix::errno::Errno::ESRCH) => Ok(()),
        Err(e) => Err(e).with_context(|| format!("failed to signal process {pid}")),
    }
}

fn pid_file_path(state: &StateDir, name: &str) -> PathBuf {
    state.pid_dir().join(format!("{name}.json"))
}

/// A process's start time in clock ticks since boot; `None` if it does not exist or is a zombie.
fn start_time(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("stat")).ok()?;
    // The command's name may hold anything; what follows its last parenthesis is fields 3 and up.
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    if fields.next()? == "Z" {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper(binary: &str, argument: &str) -> Process {
        Process {
            name: "sleeper".into(),
            binary: binary.into(),
            arguments: vec![argument.into()],
            environment: vec![],
            namespace: None,
            niceness: 0,
            ready: ReadinessCheck::Tcp(1),
        }
    }

    #[test]
    fn a_process_is_started_once_and_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let sleeper = sleeper("/bin/sleep", "600");
        assert!(sleeper.start(&state).unwrap());
        assert!(!sleeper.start(&state).unwrap());
        assert_eq!(names(&state).unwrap(), ["sleeper"]);
        stop(&state, &names(&state).unwrap()).unwrap();
        assert_eq!(pid(&state, "sleeper").unwrap(), None);
        assert!(names(&state).unwrap().is_empty());
    }

    #[test]
    fn changed_flags_and_rebuilt_binaries_are_detected() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(&directory.path().join("state")).unwrap();
        let binary = directory.path().join("program").display().to_string();
        fs::copy("/bin/sleep", &binary).unwrap();
        let started = sleeper(&binary, "600");
        assert_eq!(started.drift(&state), None, "the process is not running");
        started.start(&state).unwrap();
        assert_eq!(started.drift(&state), None);
        assert_eq!(sleeper(&binary, "601").drift(&state), Some("its flags changed"));
        fs::copy("/bin/sleep", directory.path().join("new")).unwrap();
        fs::rename(directory.path().join("new"), &binary).unwrap();
        assert_eq!(started.drift(&state), Some("its binary changed"));
        assert_eq!(sleeper(&binary, "601").drift(&state), Some("its flags and its binary changed"));
        fs::remove_file(&binary).unwrap();
        assert_eq!(started.drift(&state), None, "a missing binary is not a change");
        stop(&state, &names(&state).unwrap()).unwrap();
    }

    #[test]
    fn a_process_without_a_pid_file_is_found_and_stopped() {
        let (directory, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (state, other) = (StateDir::open(directory.path()).unwrap(), StateDir::open(other.path()).unwrap());
        sleeper("/bin/sleep", "600").start(&state).unwrap();
        sleeper("/bin/sleep", "600").start(&other).unwrap();
        let orphan_pid = pid(&state, "sleeper").unwrap().unwrap();
        fs::remove_file(pid_file_path(&state, "sleeper")).unwrap();
        assert_eq!(stop_orphans(&state).unwrap(), 1);
        assert_eq!(start_time(orphan_pid), None);
        assert!(pid(&other, "sleeper").unwrap().is_some(), "another cluster's process must keep running");
        stop(&other, &names(&other).unwrap()).unwrap();
    }

    #[test]
    fn processes_belong_to_a_moved_directory_but_not_to_a_copy() {
        let directory = tempfile::tempdir().unwrap();
        let [original, copy, moved] = ["a", "b", "c"].map(|name| StateDir::open(&directory.path().join(name)).unwrap());
        sleeper("/bin/sleep", "600").start(&original).unwrap();
        fs::create_dir(copy.pid_dir()).unwrap();
        fs::copy(pid_file_path(&original, "sleeper"), pid_file_path(&copy, "sleeper")).unwrap();
        let counts = || [&original, &copy, &moved].map(|state| running_count(state).unwrap());
        assert_eq!(counts(), [1, 0, 0]);
        fs::rename(original.root(), moved.root()).unwrap();
        assert_eq!(counts(), [0, 0, 1]);
        assert_eq!(former_roots(&moved).unwrap(), [original.root().to_owned()].into());
        // A move to another file system is a copy and a deletion.
        fs::remove_dir_all(moved.root()).unwrap();
        assert_eq!(counts(), [0, 1, 0]);
        stop(&copy, &names(&copy).unwrap()).unwrap();
    }

    #[test]
    fn a_reused_pid_is_not_mistaken_for_the_process() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        fs::create_dir_all(state.pid_dir()).unwrap();
        let record = PidFile {
            pid: i32::try_from(std::process::id()).unwrap(),
            start: 1,
            program: "/x".into(),
            arguments: vec![],
            file: None,
            ready: None,
        };
        state::write_json(&pid_file_path(&state, "old"), &record).unwrap();
        assert_eq!(pid(&state, "old").unwrap(), None);
        stop(&state, &["old".into()]).unwrap();
    }
}
