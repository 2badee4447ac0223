//! Waits for the default ServiceAccount, without which the API server refuses the user's first Pod.

use std::time::Duration;

use trireme_lifecycle::{admin::AdminClient, converge::Startup, ready};

const NAME: &str = "serviceaccount/default";
const PATH: &str = "/api/v1/namespaces/default/serviceaccounts/default";
/// A controller worker creates it after acquiring the namespace's shard, which can take a minute on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A cluster that has started once with all its components and a node is not checked again. The rest of a cluster works
/// without the account, so its absence is only a warning.
pub(super) async fn wait(api: &AdminClient, startup: &Startup, started: &[&str]) {
    let has_controllers = startup.selection.has("apiserver") && startup.selection.has("controllers");
    // The user's own list may leave out the controller that creates the account.
    let has_own_list = startup.spec.setting("controllers", "controllers").is_some();
    if startup.cluster.was_up || !has_controllers || has_own_list {
        return;
    }

    let processes = startup.state.processes();
    let check = async || api.get(PATH).await.map(drop);
    let exists = ready::poll_until(NAME, started, &processes, TIMEOUT, check);
    if let Err(error) = startup.progress.step_async(NAME, exists).await {
        startup.progress.warn(format_args!("{error:#}"));
    }
}
