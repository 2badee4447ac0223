//! `trireme-agent --request`: turns a request that the kubelet has authenticated into a call of the agent's API. The
//! body is on standard input.

use std::{
    io::{self, Read as _},
    process::ExitCode,
};

use anyhow::Context as _;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio_util::io::ReaderStream;
use trireme_machine::{
    api::{self, Agent},
    state::StateDir,
};
use trireme_proto::trireme::agent::v1::{ArchivePart, InstallCaRequest, InstallKeysRequest};

use crate::ui::terminal;

/// The limit for anything but an image archive.
const MAX_BODY: u64 = 1 << 20;
const PART_SIZE: usize = 256 << 10;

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
}

/// Prints the response or the error on standard output.
pub(crate) fn handle(state: Option<&StateDir>, request: Request) -> ExitCode {
    let result = state.context("the state directory is gone").and_then(|state| {
        let agent = Agent::of(&state.processes())?;
        let runtime = trireme_machine::runtime()?;
        let result = runtime.block_on(call(&agent, request));
        // After an error it may still be reading standard input.
        runtime.shutdown_background();
        result
    });
    let code = if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    terminal::line(result.unwrap_or_else(|error| format!("{error:#}"))).map_or(ExitCode::FAILURE, |()| code)
}

async fn call(agent: &Agent, request: Request) -> anyhow::Result<String> {
    match request {
        Request::Ping => {}
        Request::Images => return load_image(agent).await,
        Request::Ca => {
            let request = InstallCaRequest { bundle: String::from_utf8(body()?)? };
            let request = &request;
            agent.call(|mut client| async move { client.install_ca(request.clone()).await }).await?;
        }
        Request::Keys => {
            let request = InstallKeysRequest { encrypted: body()?.into() };
            let request = &request;
            agent.call(|mut client| async move { client.install_keys(request.clone()).await }).await?;
        }
    }
    // New keys make the agent restart, and the next machine must wait for that.
    agent.ping().await.map(|()| String::new())
}

fn body() -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io::stdin().take(MAX_BODY).read_to_end(&mut bytes).map(|_| bytes)
}

async fn load_image(agent: &Agent) -> anyhow::Result<String> {
    agent.ping().await?;
    // After a read error the parts end without the empty one, so the agent rejects them.
    let data = ReaderStream::with_capacity(tokio::io::stdin(), PART_SIZE).chain(stream::iter([Ok(Bytes::new())]));
    let parts = data.scan((), |(), data| std::future::ready(data.ok().map(|data| ArchivePart { data })));
    Ok(agent.client().load_image(parts).await.map_err(api::error)?.into_inner().nodes.join(", "))
}
