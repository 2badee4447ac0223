//! The planner's result, which the agent carries out.

use std::{
    collections::BTreeMap,
    fmt,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use trireme_pki::Identity;

use crate::{CniDirectories, failover::Failover, pki::StoredIdentity};

/// Everything that one machine runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The agent's own settings.
    pub agent: AgentSettings,
    /// The processes, dependencies first.
    pub processes: Vec<Process>,
    /// The files to write before the processes start.
    #[serde(skip)]
    pub files: BTreeMap<PathBuf, String>,
    /// The CNI directories to prepare before the processes start.
    #[serde(skip)]
    pub cni: Vec<CniDirectories>,
    /// The certificates that this machine issues with the CAs' keys.
    pub(crate) issued: Vec<StoredIdentity>,
    /// The certificates that it requests from the cluster.
    pub requested: Vec<RequestedCertificate>,
}

/// The agent's own settings. It restarts when they change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentSettings {
    /// Its binary.
    pub binary: PathBuf,
    /// The address of its health and metrics endpoints.
    pub health_address: Option<SocketAddr>,
    /// The collector of its traces.
    pub otlp: Option<String>,
    /// Whether each process has a log file. Otherwise they share the agent's output.
    pub log_files: bool,
    /// Its part in surviving the loss of a machine.
    pub failover: Option<Failover>,
    /// The [`keys_version`] of the machine.
    #[serde(default)]
    pub keys: String,
}

impl AgentSettings {
    /// How to check that the agent is ready. `None` if the settings lack its address.
    #[must_use]
    pub fn readiness(&self) -> Option<ReadinessCheck> {
        Some(match self.health_address? {
            SocketAddr::V4(address) => ReadinessCheck::Http(*address.ip(), address.port()),
            SocketAddr::V6(address) => ReadinessCheck::Tcp(address.port()),
        })
    }
}

/// A certificate that a joined node obtains with its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedCertificate {
    /// Its subject.
    #[serde(with = "crate::pki::IdentityFormat")]
    pub identity: Identity,
    /// The file for the certificate and its key.
    pub file: PathBuf,
    /// The node's credentials.
    pub kubeconfig: PathBuf,
}

/// The specification of a process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// Unique on the machine: names the log and the pid file.
    pub name: String,
    /// The binary.
    pub binary: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Variables added to its environment.
    pub environment: Vec<(String, String)>,
    /// The network namespace it runs in, `None` for this machine's.
    pub namespace: Option<String>,
    /// Its niceness. A negative one needs root.
    pub niceness: i8,
    /// Its readiness check.
    pub ready: ReadinessCheck,
    /// A check that must pass before it starts.
    pub requires: Option<ReadinessCheck>,
    /// Whether it is left from an earlier plan, and so keeps running even if its binary has changed.
    pub is_retained: bool,
    /// The [`keys_version`] that it must have been started with; empty if it uses no keys.
    #[serde(default)]
    pub keys: String,
}

/// A readiness check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadinessCheck {
    /// `GET http://address:port/readyz` returns 200.
    Http(Ipv4Addr, u16),
    /// `GET https://127.0.0.1:port/readyz` returns 200, verified with this CA.
    Https(u16, PathBuf),
    /// The port accepts connections.
    Tcp(u16),
    /// A CRI runtime responds on the socket.
    Socket(PathBuf),
    /// The directory has files.
    Files(PathBuf),
}

impl Plan {
    /// The certificates that this machine issues with the CAs' keys.
    pub fn issued(&self) -> impl Iterator<Item = &Identity> {
        self.issued.iter().map(|stored| &stored.0)
    }

    /// Whether it has the named process.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.processes.iter().any(|process| process.name == name)
    }

    /// Adds the processes of an earlier plan that this one lacks and `keep` accepts, and that plan's certificates.
    pub fn retain_from(&mut self, previous: Self, keep: impl Fn(&str) -> bool) {
        for process in previous.processes {
            if !self.has(&process.name) && keep(&process.name) {
                self.processes.push(Process { is_retained: true, ..process });
            }
        }
        previous.issued.into_iter().for_each(|stored| self.issue(stored.0));
    }

    pub(crate) fn issue(&mut self, identity: Identity) {
        if !self.issued().any(|issued| issued.file == identity.file) {
            self.issued.push(StoredIdentity(identity));
        }
    }
}

impl Process {
    /// A process with normal priority in the machine's network.
    #[must_use]
    pub fn new(name: &str, binary: impl Into<PathBuf>, arguments: &[&str], ready: ReadinessCheck) -> Self {
        Self {
            name: name.to_owned(),
            binary: binary.into(),
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            environment: Vec::new(),
            namespace: None,
            niceness: 0,
            ready,
            requires: None,
            is_retained: false,
            keys: String::new(),
        }
    }
}

impl fmt::Display for ReadinessCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(address, port) => write!(f, "http://{address}:{port}"),
            Self::Https(port, _) => write!(f, "https://127.0.0.1:{port}"),
            Self::Tcp(port) => write!(f, "127.0.0.1:{port}"),
            Self::Socket(path) | Self::Files(path) => write!(f, "{}", path.display()),
        }
    }
}

/// Identifies the cluster's keys by its bundle of CAs, which changes with each stage of a rotation.
#[must_use]
pub fn keys_version(bundle: &str) -> String {
    hex::encode(&Sha256::digest(bundle)[..8])
}

/// The component of a process: its name without the number.
#[must_use]
pub fn service_name(process_name: &str) -> &str {
    process_name.trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches('-')
}
