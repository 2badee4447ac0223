//! The control planes for tests, which need no root: the components that run beside an API server, and the [`server`]
//! that starts them all.

mod abandoned;
pub(crate) mod companion;
pub(crate) mod server;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use serde::{Deserialize, Serialize};
use tokio::net::TcpSocket;

/// What runs beside the API server, and what it offers to tests.
#[derive(Clone, Default, clap::Args, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Components {
    /// Run all controllers, or those in a list such as `garbagecollector,namespace`.
    #[arg(long, value_name = "LIST", num_args = 0..=1, require_equals = true, default_missing_value = "*")]
    #[arg(value_parser = |list: &str| trireme_controllers::check_controllers(list).map(|()| list.to_owned()))]
    pub(super) controllers: Option<String>,
    /// Run the scheduler.
    #[arg(long)]
    pub(super) scheduler: bool,
    /// Simulate this many nodes, whose Pods become Ready without running. Implies --controllers and --scheduler.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u8))]
    pub(super) nodes: u8,
    /// Let an administrator inject faults into one user's requests.
    #[arg(long)]
    pub(super) faults: bool,
    /// Let an administrator advance the clock. Implies --controllers.
    #[arg(long)]
    pub(super) clock: bool,
    /// Whether the Nodes of a fork are simulated.
    #[arg(skip)]
    pub(super) adopts_nodes: bool,
}

/// What the components must know about their API server.
pub(super) struct Endpoint<'a> {
    /// Its gRPC listener, which fences their writes.
    pub(super) resources: SocketAddr,
    pub(super) signing_key: Option<&'a Path>,
    /// The certificate that Pods would trust.
    pub(super) root_ca: Option<&'a Path>,
}

impl Components {
    /// All controllers and the scheduler, on a fork's own Nodes and with a clock that can be advanced.
    pub(crate) fn of_live_fork() -> Self {
        Self { clock: true, adopts_nodes: true, ..Self::default() }
    }

    pub(super) fn has_kubelet(&self) -> bool {
        self.nodes > 0 || self.adopts_nodes
    }

    fn controllers(&self) -> Option<&str> {
        self.controllers.as_deref().or((self.has_kubelet() || self.clock).then_some("*"))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.controllers().is_none() && !self.scheduler
    }

    /// The API server's flags. Test packages run in parallel, and nothing waits for a request once a test has ended.
    pub(super) fn server_flags(&self) -> [String; 5] {
        [
            "--shutdown-timeout=0s".to_owned(),
            "--enable-checkpoints".to_owned(),
            "--disposable".to_owned(),
            format!("--enable-faults={}", self.faults),
            format!("--enable-test-clock={}", self.clock),
        ]
    }

    /// The commands of the [`companion`]s.
    pub(super) fn commands(&self, server: &Endpoint<'_>) -> Vec<Vec<String>> {
        let command = |words: &[&str]| {
            let endpoint = format!("--resources-endpoint=https://{}", server.resources);
            Vec::from_iter(words.iter().map(|word| (*word).to_owned()).chain([endpoint]))
        };
        let clock = self.clock.then(|| "--enable-test-clock".to_owned());
        let mut commands = Vec::new();
        if let Some(list) = self.controllers() {
            // It removes the taint that every new node has.
            let required = if self.has_kubelet() { ",nodelifecycle" } else { "" };
            let list = format!("--controllers={list}{required}");
            let mut controllers = command(&["trireme-controllers", "--secure-port=0", "--shards=1", &list]);
            let files = [("service-account-private-key-file", server.signing_key), ("root-ca-file", server.root_ca)];
            controllers
                .extend(files.into_iter().filter_map(|(flag, file)| Some(format!("--{flag}={}", file?.display()))));
            controllers.extend(clock.clone());
            commands.push(controllers);
        }
        if self.scheduler || self.has_kubelet() {
            commands.push(command(&["trireme-scheduler", "--secure-port=0"]));
        }
        if self.has_kubelet() {
            let mut kubelet = command(&[companion::KUBELET, &self.nodes.to_string()]);
            kubelet.extend(clock);
            kubelet.extend(self.adopts_nodes.then(|| "--provision-all-classes".to_owned()));
            commands.push(kubelet);
        }
        commands
    }
}

/// A free port that stays reserved for a child process.
///
/// Its socket is bound but does not listen. The kernel then gives the port to no other connection and to nobody who binds
/// port 0, while a server that sets `SO_REUSEADDR` can still listen on it.
pub(super) struct Port {
    pub(super) number: u16,
    socket: TcpSocket,
}

impl Port {
    pub(super) fn reserve() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self { number: socket.local_addr()?.port(), socket })
    }

    /// Keeps the reservation when this process becomes another.
    pub(super) fn keep_across_exec(&self) -> io::Result<()> {
        fcntl(&self.socket, FcntlArg::F_SETFD(FdFlag::empty()))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_port_is_free_only_for_a_server_that_names_it() {
        let port = Port::reserve().unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port.number));
        assert_eq!(TcpSocket::new_v4().unwrap().bind(address).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        std::net::TcpListener::bind(address).unwrap();
    }

    #[test]
    fn nodes_add_the_controller_that_makes_them_schedulable() {
        let components = Components { controllers: Some("deployment".to_owned()), nodes: 1, ..Components::default() };
        let server = Endpoint { resources: (Ipv4Addr::LOCALHOST, 1).into(), signing_key: None, root_ca: None };
        assert!(components.commands(&server)[0].contains(&"--controllers=deployment,nodelifecycle".to_owned()));
    }
}
