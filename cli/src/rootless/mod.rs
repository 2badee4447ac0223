//! Runs an ordinary user's cluster in namespaces of RootlessKit, in which that user is root.
//!
//! Nothing else is different: a command that needs the cluster's processes repeats itself inside the namespaces.
//!
//! | module | concern |
//! |---|---|
//! | `api` | the client of RootlessKit's REST API |
//! | `checks` | what the host must provide, and the remedies |
//! | `holder` | the first process inside, which prepares the namespaces and keeps the agent running |
//! | `host_access`, `tunnel` | the host's servers that the cluster reaches |
//! | `launcher`, `host_files` | RootlessKit's parent, which stays outside, and what it records of the host's network |
//! | `ports`, `publish` | the ports that the host reaches on its loopback interface |
//! | `runc` | adapts a container's configuration to the namespaces |

mod api;
pub(crate) mod checks;
pub(crate) mod holder;
mod host_access;
mod host_files;
mod launcher;
pub(crate) mod ports;
pub(crate) mod publish;
pub(crate) mod runc;
mod tunnel;

use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    net::Ipv4Addr,
    os::unix::{fs::DirBuilderExt as _, process::ExitStatusExt as _},
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use trireme_cluster::{Process, ReadinessCheck};
use trireme_machine::{
    binaries,
    host::{self, rootless::is_inside},
    multicall,
    process::{POLL_INTERVAL, Processes, environment},
    state::{self, StateDir},
};

const LAUNCHER: &str = "rootlesskit";
/// RootlessKit's directory, beside the launcher's log. The path of a socket has only 108 bytes, so RootlessKit gets one that
/// leads through its working directory.
const SCRATCH: &str = "scratch";
const PID_FILE: &str = "child_pid";
/// The holder creates it in RootlessKit's directory.
const READY_FILE: &str = "ready";
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The directories in which a node creates files. Inside, each is a tmpfs with links to the host's entries.
const WRITABLE: [&str; 5] = ["/etc", "/opt", "/run", "/var/lib", "/var/log"];

/// The namespaces of one cluster, as seen from outside. They are not ended while this value exists.
pub(crate) struct Namespaces {
    state: StateDir,
    launcher: Processes,
    /// Each command holds it shared, and the one that ends the namespaces holds it exclusively.
    lock: File,
}

impl Namespaces {
    /// Locks a cluster's namespaces, whether or not they exist yet. Also records that the cluster runs without root.
    pub(crate) fn open(state: &StateDir) -> anyhow::Result<Self> {
        let launcher = state.rootless_processes();
        let lock = lock_shared(&launcher).with_context(|| launcher.root().display().to_string())?;
        Ok(Self { state: state.clone(), launcher, lock })
    }

    /// The namespaces that a command must enter to work on the cluster in `directory`, if there are any.
    pub(crate) fn of(directory: &Path) -> anyhow::Result<Option<Self>> {
        let Some(state) = StateDir::existing(directory) else { return Ok(None) };

        // A cluster under root has none, and a process that is in them need not enter them again.
        if !state.is_rootless() || is_inside() {
            return Ok(None);
        }
        check_user(&state)?;

        // The lock comes before the check, so that no other command ends the namespaces right after it.
        let namespaces = Self::open(&state)?;
        if holder_pid(&state).is_none() {
            return Ok(None); // The cluster has stopped.
        }
        Ok(Some(namespaces))
    }

    /// Whether they exist, can forward ports, and were created for the state directory's present path.
    pub(crate) fn are_current(&self) -> anyhow::Result<bool> {
        let can_forward = api::Api::of(&self.state).is_listening();
        Ok(holder_pid(&self.state).is_some() && can_forward && self.launcher.former_roots()?.is_empty())
    }

    /// Starts RootlessKit, which creates the namespaces, and waits until they are ready for the cluster.
    ///
    /// They get a cgroup of their own unless there is a `limits_warning`. `uplink` is the first address of their /24.
    pub(crate) fn create(&self, uplink: Ipv4Addr, limits_warning: Option<&str>) -> anyhow::Result<()> {
        // RootlessKit's directory has its API socket, which other users must not reach.
        let scratch = scratch(&self.state);
        let mut private = fs::DirBuilder::new();
        private.recursive(true).mode(0o700).create(&scratch).with_context(|| scratch.display().to_string())?;

        // A RootlessKit that was killed has left its files, which would make the wait below end too early.
        for stale in [READY_FILE, PID_FILE] {
            state::if_exists(&scratch.join(stale), fs::remove_file)?;
        }

        self.launcher.start(&launcher(&self.state, uplink, limits_warning)?)?;

        // The holder is the first process inside. If the launcher has exited, it will never be ready.
        let started = Instant::now();
        let pid = loop {
            if let Some(pid) = ready_holder(&scratch)? {
                break pid;
            }

            let may_become_ready = self.launcher.pid(LAUNCHER).is_some() && started.elapsed() < START_TIMEOUT;
            ensure!(may_become_ready, "failed to create the namespaces; {}", self.launcher.log_tail(LAUNCHER));
            std::thread::sleep(POLL_INTERVAL);
        };

        // Other commands enter the namespaces through the holder's pid.
        state::write_atomically(&pid_file(&self.state), pid.to_string().as_bytes())
    }

    /// Prepares a command that runs `trireme` inside the namespaces, and is terminated if this process dies.
    pub(crate) fn command(&self) -> anyhow::Result<Command> {
        let pid = holder_pid(&self.state).context("the cluster has stopped")?;

        // Each of the following programs runs the next. The first makes nsenter get SIGTERM when this process dies.
        let die_with_parent = ["--pdeathsig", "TERM"];
        let mut command = binaries::command("setpriv");
        command.args(die_with_parent);

        // nsenter joins the holder's namespaces. It forks to enter a PID namespace, and a child does not inherit that signal.
        command.args(["nsenter", "--target", &pid.to_string(), "--preserve-credentials"]);
        command.args(["--user", "--mount", "--net", "--pid", "--uts", "--ipc"]);
        command.arg("setpriv").args(die_with_parent);

        // Entering a mount namespace resets the working directory, which relative paths in the arguments need.
        command.args(["env", "--chdir"]).arg(env::current_dir().unwrap_or_else(|_| "/".into()));

        // The user is root inside, and must not be taken for one who has run sudo.
        command.arg(multicall::current_binary()?).env_remove("SUDO_UID");
        Ok(command)
    }

    /// Runs this process's command line inside.
    pub(crate) fn repeat_command(self) -> anyhow::Result<ExitStatus> {
        self.run(env::args_os().skip(1))
    }

    /// Runs `trireme` inside. Afterwards it ends the namespaces, if the cluster has stopped.
    pub(crate) fn run(self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<ExitStatus> {
        let status = self.command()?.args(arguments).status().context("cannot run setpriv")?;

        // The exclusive lock shows that no other command uses them, and a stopped cluster has no plan.
        let is_last_user = self.lock.try_lock().is_ok();
        if is_last_user && !self.state.processes().plan_file().exists() {
            self.end()?;
        }
        Ok(status)
    }

    /// Ends them, with everything that still runs in them.
    pub(crate) fn end(&self) -> anyhow::Result<()> {
        state::if_exists(&pid_file(&self.state), fs::remove_file)?;
        self.launcher.stop(&[LAUNCHER.to_owned()])?;
        self.launcher.stop_orphans().map(drop)
    }
}

/// If `directory` has a running cluster without root, repeats this command in its namespaces, and does not return.
pub(crate) fn enter(directory: &Path) -> anyhow::Result<()> {
    match Namespaces::of(directory)? {
        Some(namespaces) => exit_as(namespaces.repeat_command()?),
        None => Ok(()),
    }
}

/// Ends what is left of the namespaces of a cluster that has stopped, or whose directory was deleted. Returns the number
/// of orphaned processes that it has stopped.
pub(crate) fn clean_up(state: &StateDir) -> anyhow::Result<usize> {
    // Root has no such namespaces, and a process that is root inside them must not end them.
    if host::is_root() {
        return Ok(0);
    }

    // Nothing in the directory marks a cluster without root. If it was deleted, that cluster's launcher may still run.
    if !state.is_rootless() {
        return state.rootless_processes().stop_orphans();
    }

    // Namespaces without a holder are broken, unless another command has the lock because it is still creating them.
    let namespaces = Namespaces::open(state)?;
    if namespaces.lock.try_lock().is_ok() && holder_pid(state).is_none() {
        namespaces.end()?;
    }
    Ok(0)
}

/// Exits as a shell does after such a child.
#[allow(clippy::disallowed_methods, reason = "the child has done the work, and this process has nothing to shut down")]
pub(crate) fn exit_as(status: ExitStatus) -> ! {
    std::process::exit(status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1))
}

/// Rejects real root for a cluster without root, because the files that it creates would have the wrong owners.
pub(crate) fn check_user(state: &StateDir) -> anyhow::Result<()> {
    ensure!(
        !state.is_rootless() || !host::is_root() || is_inside(),
        "the cluster in {} runs without root; repeat the command as its owner, without sudo",
        state.root().display()
    );
    Ok(())
}

/// Whether any process of a cluster runs, with or without root.
pub(crate) fn is_running(state: &StateDir) -> anyhow::Result<bool> {
    let processes = if state.is_rootless() && !is_inside() { state.rootless_processes() } else { state.processes() };
    Ok(!processes.running()?.is_empty())
}

/// The ports that are published, or should be, if this process is in the namespaces.
pub(crate) fn published(state: &StateDir) -> Vec<ports::Published> {
    if !is_inside() {
        return Vec::new();
    }

    // The list is only shown to the user, so one that is missing or unreadable counts as empty.
    state::read_json(&ports::file(state)).ok().flatten().unwrap_or_default()
}

/// What the cluster lacks, if this process is in the namespaces.
pub(crate) fn warnings(state: &StateDir) -> Vec<String> {
    let mut warnings = Vec::new();
    warnings.extend(host::rootless::limits_warning());
    warnings.extend(host_access::warning());
    warnings.extend(published(state).iter().filter_map(ports::Published::warning));
    warnings
}

/// Prepares a program to run with access to the files of the user's subordinate IDs.
pub(crate) fn as_owner_of_all_ids(program: impl AsRef<OsStr>) -> Command {
    let mut command = binaries::command(LAUNCHER);
    command.arg(program).env_remove("SUDO_UID");
    command
}

/// The holder's pid on the host, once the holder is ready and RootlessKit has reported that pid in its directory.
///
/// RootlessKit lets the holder start before it writes the file, so the two can happen in either order.
fn ready_holder(scratch: &Path) -> anyhow::Result<Option<u32>> {
    if !scratch.join(READY_FILE).exists() {
        return Ok(None);
    }

    // The file is empty between its creation and the write.
    let text = state::if_exists(&scratch.join(PID_FILE), fs::read_to_string)?;
    Ok(text.and_then(|text| text.trim().parse().ok()))
}

/// Creates the launcher's directories, and takes a shared lock on them.
fn lock_shared(launcher: &Processes) -> std::io::Result<File> {
    fs::create_dir_all(launcher.directory())?;

    let lock = File::open(launcher.root())?;
    lock.lock_shared()?;
    Ok(lock)
}

/// The host's pid of the first process in the namespaces.
fn holder_pid(state: &StateDir) -> Option<u32> {
    // Without the launcher the namespaces are gone, and the pid in the file may be another process's by now.
    state.rootless_processes().pid(LAUNCHER)?;
    fs::read_to_string(pid_file(state)).ok()?.trim().parse().ok()
}

fn pid_file(state: &StateDir) -> PathBuf {
    state.rootless_processes().directory().join("holder.pid")
}

fn scratch(state: &StateDir) -> PathBuf {
    state.rootless_processes().root().join(SCRATCH)
}

/// Describes the process that creates a cluster's namespaces. Its command line is a chain in which each program runs the
/// next: systemd-run, the launcher, RootlessKit, and the holder.
fn launcher(state: &StateDir, uplink: Ipv4Addr, limits_warning: Option<&str>) -> anyhow::Result<Process> {
    // A `limits_warning` says why the user's systemd cannot delegate a cgroup. The cluster then runs without one.
    let has_cgroup = limits_warning.is_none();

    let mut words = Vec::new();
    if has_cgroup {
        words.push(find_program("systemd-run")?);
        let scope = "--user --scope --quiet --collect --property=Delegate=yes --property=TasksMax=infinity";
        words.extend(scope.split(' ').map(str::to_owned));
        words.push(format!("--description=Trireme cluster {}", state.id()));
    }

    // `trireme rootless` is the launcher if a command follows `--`, and otherwise the holder.
    let trireme_rootless = [
        to_text(&multicall::current_binary()?)?,
        "rootless".to_owned(),
        to_text(state.root())?,
        format!("--uplink={uplink}"),
    ];
    words.extend(trireme_rootless.clone());
    words.push("--".to_owned());
    words.extend(rootlesskit_command(uplink, has_cgroup)?);
    words.extend(trireme_rootless);
    if let Some(warning) = limits_warning {
        words.push(format!("--limits-warning={warning}"));
    }

    let arguments = Vec::from_iter(words[1..].iter().map(String::as_str));
    let mut process = Process::new(LAUNCHER, &words[0], &arguments, ReadinessCheck::Tcp(0));
    process.environment = environment::capture();

    // systemd-run finds the user's service manager through these.
    for name in ["XDG_RUNTIME_DIR", "DBUS_SESSION_BUS_ADDRESS"] {
        if let Ok(value) = env::var(name) {
            process.environment.push((name.to_owned(), value));
        }
    }

    // RootlessKit runs `ip`, which may not be in a user's PATH.
    process.environment.push(("PATH".to_owned(), binaries::search_path().to_string_lossy().into_owned()));
    Ok(process)
}

/// RootlessKit with its options, but without the command that it is to run.
fn rootlesskit_command(uplink: Ipv4Addr, has_cgroup: bool) -> anyhow::Result<Vec<String>> {
    let mut words =
        vec![find_program(LAUNCHER)?, format!("--state-dir=/proc/self/cwd/{SCRATCH}"), format!("--cidr={uplink}/24")];

    let options = "--net=slirp4netns --disable-host-loopback --slirp4netns-sandbox=auto --slirp4netns-seccomp=auto \
        --port-driver=builtin --propagation=rslave --pidns --utsns --ipcns";
    words.extend(options.split(' ').map(str::to_owned));

    for directory in WRITABLE.into_iter().filter(|directory| Path::new(directory).is_dir()) {
        words.push(format!("--copy-up={directory}"));
    }
    if has_cgroup {
        words.extend(["--cgroupns", "--evacuate-cgroup2=init"].map(str::to_owned));
    }
    Ok(words)
}

/// The path of an installed program.
fn find_program(name: &str) -> anyhow::Result<String> {
    to_text(&binaries::find(name).with_context(|| binaries::not_installed_message(name))?)
}

fn to_text(path: &Path) -> anyhow::Result<String> {
    path.to_str().map(str::to_owned).with_context(|| format!("{path:?} is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_can_be_ready_before_its_pid_is_written() -> anyhow::Result<()> {
        let scratch = tempfile::tempdir()?;
        let child_pid = scratch.path().join("child_pid");

        fs::write(scratch.path().join(READY_FILE), "")?;
        assert_eq!(ready_holder(scratch.path())?, None);

        fs::write(&child_pid, "")?;
        assert_eq!(ready_holder(scratch.path())?, None);

        fs::write(&child_pid, "42")?;
        assert_eq!(ready_holder(scratch.path())?, Some(42));

        fs::remove_file(scratch.path().join(READY_FILE))?;
        assert_eq!(ready_holder(scratch.path())?, None);
        Ok(())
    }
}
