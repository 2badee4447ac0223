//! Handles a request that [`crate::remote`] sent from another machine, which the kubelet has authenticated, or one of
//! this machine's cloud-controller. The body is on standard input.

use std::{
    io::{self, Read as _},
    process::ExitCode,
};

use anyhow::Context as _;
use trireme_machine::{images, state::StateDir};

use crate::{rotate, terminal, up::pooled};

/// The limit for anything but an image archive.
const MAX_BODY: u64 = 1 << 20;

#[derive(Clone, Copy, clap::ValueEnum)]
pub(crate) enum Request {
    /// Does nothing.
    Ping,
    /// Loads an image archive onto the machine's nodes, and responds with their names.
    Images,
    /// Switches a joined node to a bundle of CAs.
    Ca,
    /// Switches a machine of the control plane to a set of keys.
    Keys,
    /// Responds with the nodes of NodePools.
    ListNodes,
    /// Starts a node of a NodePool.
    CreateNode,
    /// Stops a node of a NodePool, and deletes its files.
    DeleteNode,
}

/// Prints the response or the error on standard output.
pub(crate) fn handle(state: Option<&StateDir>, request: Request) -> ExitCode {
    let body = || {
        let mut bytes = Vec::new();
        io::stdin().take(MAX_BODY).read_to_end(&mut bytes).map(|_| bytes)
    };
    let result = state.context("the state directory is gone").and_then(|state| match request {
        Request::Ping => Ok(String::new()),
        Request::Images => images::local::load(state, &mut io::stdin(), |_| Ok(())).map(|(_, nodes)| nodes.join(", ")),
        Request::Ca => rotate::node::accept(state, String::from_utf8(body()?)?).map(|()| String::new()),
        Request::Keys => rotate::control_plane::accept(state, body()?).map(|()| String::new()),
        Request::ListNodes => Ok(serde_json::to_string(&pooled::list(state)?)?),
        Request::CreateNode => pooled::create(state, serde_json::from_slice(&body()?)?).map(|()| String::new()),
        Request::DeleteNode => pooled::delete(state, &String::from_utf8(body()?)?).map(|()| String::new()),
    });
    let code = if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    terminal::line(result.unwrap_or_else(|error| format!("{error:#}"))).map_or(ExitCode::FAILURE, |()| code)
}
