//! Makes RootlessKit forward the ports that `ports` chooses, and records them for `trireme status`.

use std::{path::Path, time::Duration};

use anyhow::Context as _;
use serde_json::Value;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use trireme_lifecycle::admin::AdminClient;
use trireme_machine::state::{self, StateDir};
use trireme_machinery::tree;

use super::{
    api::Api,
    ports::{self, Published},
};

const SERVICES: &str = "/api/v1/services";
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// How often a port that was in use is tried again, and the specification is read.
const RESYNC_INTERVAL: Duration = Duration::from_secs(2);

struct Publisher<'a> {
    state: &'a StateDir,
    rootlesskit: Api,
    /// They are kept while the API server is down.
    services: Vec<Value>,
    recorded: Option<Vec<Published>>,
}

/// Never returns. `scratch` is RootlessKit's directory.
pub(super) async fn run(state: &StateDir, scratch: &Path) {
    let changed = Notify::new();
    let watch = async {
        loop {
            if let Ok(api) = AdminClient::open(state) {
                let _unavailable = api.follow(&format!("{SERVICES}?watch=true"), || changed.notify_one()).await;
            }
            sleep(RECONNECT_DELAY).await;
        }
    };
    let mut publisher = Publisher { state, rootlesskit: Api::new(scratch), services: Vec::new(), recorded: None };
    let publish = async {
        let mut is_stale = false;
        loop {
            if let Err(error) = publisher.sync().await {
                eprintln!("failed to publish ports: {error:#}");
            }
            is_stale |= timeout(RESYNC_INTERVAL, changed.notified()).await.is_ok();
            if is_stale {
                is_stale = publisher.list_services().await.is_err();
            }
        }
    };
    tokio::join!(watch, publish);
}

impl Publisher<'_> {
    async fn list_services(&mut self) -> anyhow::Result<()> {
        let list = AdminClient::open(self.state)?.get(SERVICES).await?;
        self.services = tree::items(&list["items"]).cloned().collect();
        Ok(())
    }

    async fn sync(&mut self) -> anyhow::Result<()> {
        let spec = self.state.spec()?.unwrap_or_default();
        let assigned = self.state.ports()?;
        let own = [
            ("apiserver", assigned.get("apiserver").copied()),
            ("console", assigned.get("console").copied().filter(|_| spec.console)),
            ("registry", spec.registry),
        ];
        let own = Vec::from_iter(own.into_iter().filter_map(|(name, port)| Some((name, port?))));
        let node = self.state.cluster()?.unwrap_or_default().node_address(1);
        let mut wanted = ports::plan(&own, node, &self.services);

        let forwarded = self.rootlesskit.list().await?;
        let kept = Vec::from_iter(wanted.iter().filter(|port| port.error.is_none()).map(Published::forward));
        for obsolete in forwarded.iter().filter(|active| !kept.contains(&active.spec)) {
            self.rootlesskit.remove(obsolete).await?;
        }
        for published in wanted.iter_mut().filter(|port| port.error.is_none()) {
            let forward = published.forward();
            if !forwarded.iter().any(|active| active.spec == forward)
                && let Err(error) = self.rootlesskit.add(&forward).await
            {
                published.error = Some(format!("{error:#}"));
            }
        }

        if self.recorded.as_ref() != Some(&wanted) {
            state::write_json(&ports::file(self.state), &wanted).context("cannot record them")?;
            self.recorded = Some(wanted);
        }
        Ok(())
    }
}
