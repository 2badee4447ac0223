//! Makes RootlessKit forward the ports that `ports` chooses, and records and checks them for `trireme status`.

use std::{net::Ipv4Addr, path::Path, time::Duration};

use anyhow::Context as _;
use serde_json::Value;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use trireme_lifecycle::admin::AdminClient;
use trireme_machine::{
    host::rootless,
    process::probe,
    state::{self, StateDir},
};
use trireme_machinery::tree;

use super::{
    api::Api,
    ports::{self, Published},
    tunnel::{self, Request},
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

/// Never returns.
pub(super) async fn run(state: &StateDir) {
    let changed = Notify::new();
    let watch = async {
        loop {
            if let Ok(api) = AdminClient::open(state) {
                let _unavailable = api.follow(&format!("{SERVICES}?watch=true"), || changed.notify_one()).await;
            }
            sleep(RECONNECT_DELAY).await;
        }
    };
    let mut publisher = Publisher { state, rootlesskit: Api::of(state), services: Vec::new(), recorded: None };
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

/// The ports that the host reaches now, if this process is in the namespaces. It fails if forwarding does not work.
pub(crate) async fn verified(state: &StateDir) -> anyhow::Result<Vec<Published>> {
    let mut ports = super::published(state);
    ports.retain(|port| port.error.is_none());
    // The namespaces of release 0.1.4 have no such link, and no way to check.
    if ports.is_empty() || !Path::new(rootless::HOST_DIRECTORY).is_symlink() {
        return Ok(ports);
    }

    let forwarded = Api::of(state).list().await?;
    ports.retain(|port| forwarded.iter().any(|active| active.spec == port.forward()));

    // All ports take the same path, and a connection to the others would show up in the user's applications.
    if let Some(Published { port, .. }) = ports.iter().find(|port| port.name == "apiserver") {
        let ca = state.pki_dir().join("ca.crt");
        let direct = timeout(probe::CHECK_TIMEOUT, probe::connect_tls((Ipv4Addr::LOCALHOST, *port).into(), &ca)).await;
        if matches!(direct, Ok(Ok(_))) {
            let checked = tunnel::open(&tunnel::socket(state), &Request::CheckApiServer(*port)).await;
            checked.with_context(|| format!("the host cannot connect to 127.0.0.1:{port}"))?;
        }
    }
    Ok(ports)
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
