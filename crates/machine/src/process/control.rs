//! The files with the desired and the actual state of the processes, which outlive a crash of the agent. They are next to
//! the pid files, and like those they mean nothing after a reboot.
//!
//! | file | writer | content |
//! |---|---|---|
//! | `agent.plan` | a command | what to run; its removal makes the agent exit |
//! | `agent.status` | the agent | the plan that it has applied, and how the processes fare |
//! | `NAME.down` | a command | keeps the agent from starting that process |

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use trireme_cluster::{Plan, failover::Server};

use super::{AGENT, Processes, pid};
use crate::state::{self, read_json, remove_file};

/// A plan as it was submitted.
#[derive(Debug, Serialize, Deserialize)]
pub struct Submission {
    /// Differs for each submission, even of the same plan.
    pub revision: u32,
    boot: String,
    /// What to run.
    pub plan: Plan,
}

/// The agent's report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The revision of its plan.
    pub revision: u32,
    /// Whether processes that do not match the plan are still running.
    pub is_replacing: bool,
    /// The planned processes by name.
    pub processes: BTreeMap<String, ProcessStatus>,
    /// What the agent has found wrong with other machines or with the virtual addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// Its findings that leave the cluster healthy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The history of a process since the agent started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProcessStatus {
    /// Whether it is running.
    pub is_running: bool,
    /// How often it was started after a failure.
    pub restarts: u32,
    /// Its last failure under the current plan, such as `exited with status 1`.
    pub failure: Option<String>,
}

impl Processes {
    /// The file of the submitted plan.
    pub fn plan_file(&self) -> PathBuf {
        self.directory().join("agent.plan")
    }

    /// The file of the agent's report.
    pub fn status_file(&self) -> PathBuf {
        self.directory().join("agent.status")
    }

    /// The file of [`Self::known_servers`]. Unlike the agent's other files, it is needed after a reboot.
    pub fn servers_file(&self) -> PathBuf {
        self.root().join("servers.json")
    }

    /// The machines of the control plane, as the agent last read them from the cluster.
    #[must_use]
    pub fn known_servers(&self) -> BTreeMap<String, Server> {
        read_json(&self.servers_file()).ok().flatten().unwrap_or_default()
    }

    /// The latest version of the ConfigMap of those machines that the agent has read, or zero.
    #[must_use]
    pub fn registry_version(&self) -> u64 {
        read_json(&self.servers_file().with_extension("version")).ok().flatten().unwrap_or_default()
    }

    /// Stores that version, unless it is the same.
    pub fn record_registry_version(&self, version: u64) -> anyhow::Result<()> {
        let file = self.servers_file().with_extension("version");
        if version == self.registry_version() { Ok(()) } else { write_durably(&file, &version) }
    }

    fn hold_file(&self, name: &str) -> PathBuf {
        self.directory().join(format!("{name}.down"))
    }

    /// Stores a plan for the agent, and returns its revision.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn submit(&self, plan: Plan) -> anyhow::Result<u32> {
        let submission = Submission { revision: rand::random(), boot: pid::boot_id(), plan };
        write(&self.plan_file(), &submission)?;
        Ok(submission.revision)
    }

    /// The submitted plan, unless it is from before a reboot.
    pub fn submission(&self) -> anyhow::Result<Option<Submission>> {
        Ok(read_json::<Submission>(&self.plan_file())?.filter(|submission| submission.boot == pid::boot_id()))
    }

    /// The stored plan, unless it is damaged or from before a reboot.
    #[must_use]
    pub fn plan(&self) -> Option<Plan> {
        self.submission().ok().flatten().map(|submission| submission.plan)
    }

    /// The names of the processes that are planned, or were started and not stopped.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn expected(&self) -> anyhow::Result<Vec<String>> {
        let planned = self.plan().unwrap_or_default().processes.into_iter().map(|process| process.name);
        Ok(BTreeSet::from_iter(planned.chain(self.names()?)).into_iter().collect())
    }

    /// The report of the running agent.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        self.pid(AGENT).and_then(|_| read_json(&self.status_file()).ok().flatten())
    }

    /// Withdraws the plan, and waits until the agent has exited. The other processes keep running.
    ///
    /// # Errors
    /// A file cannot be removed, or the agent cannot be signaled.
    pub fn dismiss_agent(&self) -> anyhow::Result<()> {
        remove_file(&self.plan_file())?;
        self.stop(&[AGENT.to_owned()])?;
        remove_file(&self.status_file())?;
        self.names_with_extension("down")?.iter().try_for_each(|name| remove_file(&self.hold_file(name)))
    }

    /// Keeps the agent from starting a process.
    ///
    /// # Errors
    /// The marker cannot be written.
    pub fn hold(&self, name: &str) -> anyhow::Result<()> {
        let file = self.hold_file(name);
        create_child_dir(&self.directory())
            .and_then(|()| fs::write(&file, ""))
            .with_context(|| file.display().to_string())
    }

    /// Reverts [`Self::hold`].
    ///
    /// # Errors
    /// The marker cannot be removed.
    pub fn release(&self, name: &str) -> anyhow::Result<()> {
        remove_file(&self.hold_file(name))
    }

    /// Whether the agent is kept from starting a process.
    #[must_use]
    pub fn is_held(&self, name: &str) -> bool {
        self.hold_file(name).exists()
    }
}

/// Creates a directory, but not its parent: a state directory that was moved or deleted must not reappear.
pub(crate) fn create_child_dir(directory: &Path) -> io::Result<()> {
    fs::create_dir(directory).or_else(|error| if directory.is_dir() { Ok(()) } else { Err(error) })
}

/// Replaces a file atomically. Only its owner can read it, since flags may hold secrets.
pub fn write(path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    let write = || {
        let directory = path.parent().unwrap_or(path);
        create_child_dir(directory)?;
        let file = tempfile::NamedTempFile::new_in(directory)?;
        fs::write(&file, serde_json::to_vec_pretty(value)?)?;
        anyhow::Ok(file.persist(path).map(drop)?)
    };
    write().with_context(|| path.display().to_string())
}

/// Like [`write`], for a file that must survive a power failure.
pub fn write_durably(path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    state::write_private(path, &serde_json::to_vec_pretty(value)?)
}
