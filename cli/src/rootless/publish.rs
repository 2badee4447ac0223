//! Makes RootlessKit forward the ports that `ports` chooses, and records them for `trireme status`.

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::Context as _;
use serde_json::Value;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use trireme_lifecycle::admin::AdminClient;
use trireme_machine::{
    host,
    state::{self, StateDir},
};
use trireme_machinery::tree;

use super::ports::{self, Published};

const SERVICES: &str = "/api/v1/services";
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// How often a port that was in use is tried again, and the specification is read.
const RESYNC_INTERVAL: Duration = Duration::from_secs(2);

struct Publisher<'a> {
    state: &'a StateDir,
    socket: String,
    /// RootlessKit's ID of each port that it forwards, by that port's argument.
    forwarded: BTreeMap<String, String>,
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
    let socket = scratch.join("api.sock").display().to_string();
    let mut publisher = Publisher { state, socket, forwarded: BTreeMap::new(), services: Vec::new(), recorded: None };
    let publish = async {
        let mut is_stale = false;
        loop {
            if let Err(error) = publisher.sync() {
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

    fn sync(&mut self) -> anyhow::Result<()> {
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

        let argument = |it: &Published| format!("127.0.0.1:{}:{}/{}", it.port, it.target, it.protocol);
        let kept = Vec::from_iter(wanted.iter().filter(|it| it.error.is_none()).map(argument));
        for (obsolete, id) in self.forwarded.clone().into_iter().filter(|(it, _)| !kept.contains(it)) {
            self.control(&["remove-ports", &id])?;
            self.forwarded.remove(&obsolete);
        }
        for published in wanted.iter_mut().filter(|it| it.error.is_none()) {
            if !self.forwarded.contains_key(&argument(published)) {
                match self.control(&["add-ports", &argument(published)]) {
                    Ok(id) => drop(self.forwarded.insert(argument(published), id.trim().to_owned())),
                    Err(error) => published.error = error.to_string().rsplit(": ").next().map(str::to_owned),
                }
            }
        }
        if self.recorded.as_ref() != Some(&wanted) {
            state::write_json(&ports::file(self.state), &wanted).context("cannot record them")?;
            self.recorded = Some(wanted);
        }
        Ok(())
    }

    fn control(&self, arguments: &[&str]) -> anyhow::Result<String> {
        host::run("rootlessctl", &[&["--socket", &self.socket], arguments].concat())
    }
}
