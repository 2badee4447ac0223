//! Calls an operation of this machine's agent, and prints its progress.

use tonic::{Response, Streaming};
use trireme_machine::{
    api::{self, Agent, Client},
    state::StateDir,
};
use trireme_proto::trireme::agent::v1::Progress;

use super::screen::Screen;

/// Returns once the operation has finished, and the agent has restarted if the operation requires that.
pub(crate) fn run<F>(state: &StateDir, call: impl Fn(Client) -> F) -> anyhow::Result<()>
where
    F: Future<Output = tonic::Result<Response<Streaming<Progress>>>>,
{
    let agent = Agent::of(&state.processes())?;
    let progress = Screen::plain().progress();
    trireme_machine::runtime()?.block_on(async {
        let mut lines = agent.call(call).await?;
        while let Some(line) = lines.message().await.map_err(api::error)? {
            if line.is_result { progress.result(&line.text)? } else { progress.line(&line.text) }
        }
        agent.ping().await
    })
}
