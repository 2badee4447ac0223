//! Makes sure that `up` leaves no unavailable metrics API behind: it would degrade discovery and block namespace deletion.

use anyhow::ensure;
use serde_json::Value;

use super::{TIMEOUT, screen::Screen};
use crate::{
    admin::{self, Admin},
    process::{self, Process},
    ready,
    state::State,
};

/// The name of the process.
pub(super) const SERVER: &str = "metrics-server";
const GROUP: &str = "metrics.k8s.io";
const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// Waits for the built-in server's API if it is among `started`. If it is not running, removes the APIServices that it left
/// when it was killed.
pub(super) async fn settle(api: &Admin, started: &[&Process], state: &State, screen: &Screen) -> anyhow::Result<()> {
    if started.iter().any(|process| process.name == SERVER) {
        return screen
            .step_async(GROUP, ready::until(GROUP, started, state, TIMEOUT, async || available(api).await))
            .await;
    }
    if process::pid(state, SERVER)?.is_none() {
        for api_service in built_in(api).await? {
            let name = api_service["metadata"]["name"].as_str().unwrap_or_default();
            api.delete(&format!("{API_SERVICES}/{name}")).await?;
        }
    }
    Ok(())
}

/// Discovery lags behind the Available condition, so this checks both.
async fn available(api: &Admin) -> anyhow::Result<()> {
    let discovery = api.discovery().await?;
    let group = items(&discovery["items"]).find(|group| group["metadata"]["name"] == GROUP).unwrap_or(&Value::Null);
    for api_service in built_in(api).await? {
        admin::condition(&api_service, "Available")?;
        let version = &api_service["spec"]["version"];
        let is_current = |found: &Value| found["version"] == *version && found["freshness"] == "Current";
        ensure!(items(&group["versions"]).any(is_current), "version {version} is not in discovery yet");
    }
    Ok(())
}

/// The APIServices that point to the built-in server. There are none if the user has installed another.
async fn built_in(api: &Admin) -> anyhow::Result<Vec<Value>> {
    let list = api.get(API_SERVICES).await?;
    let is_built_in =
        |service: &Value| service["namespace"] == "kube-system" && service["name"] == "trireme-metrics-server";
    Ok(items(&list["items"]).filter(|item| is_built_in(&item["spec"]["service"])).cloned().collect())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
