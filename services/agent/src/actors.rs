//! Reports the agent's actors to the API server.

use std::time::Duration;

use trireme_client::{Client, Config, Tasks};
use trireme_machine::process::Processes;

const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Waits for credentials, since a first plan may have none and a joined node's are issued later.
pub(crate) async fn report(processes: Processes, tasks: Tasks) {
    loop {
        if let Some(client) = client(&processes) {
            return client.report_actors(&tasks);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The agent has no identity of its own, so it uses that of the first of its processes that has one.
fn client(processes: &Processes) -> Option<Client> {
    let plan = processes.plan()?;
    let mut arguments = plan.processes.iter().flat_map(|process| &process.arguments);
    let kubeconfig = arguments.find_map(|argument| argument.strip_prefix("--kubeconfig="))?;
    let client = Config::from_kubeconfig(kubeconfig, None).and_then(Client::new);
    client.inspect_err(|error| tracing::debug!(%error, "no credentials to report the actors with")).ok()
}
