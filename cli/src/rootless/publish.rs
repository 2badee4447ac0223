//! Makes RootlessKit forward the ports that `ports` chooses, and records and checks them for `trireme status`.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::Context as _;
use serde_json::Value;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use trireme_lifecycle::admin::AdminClient;
use trireme_machine::{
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

/// Publishes the ports of the cluster and of its Services on the host. Never returns.
pub(super) async fn run(state: &StateDir) {
    let changed = Notify::new();
    let mut publisher = Publisher { state, rootlesskit: Api::of(state), services: Vec::new(), recorded: None };
    tokio::join!(watch_services(state, &changed), publisher.keep_current(&changed));
}

/// Notifies `changed` whenever a Service may have changed. Never returns.
async fn watch_services(state: &StateDir, changed: &Notify) {
    loop {
        // Both steps fail while the cluster is not up, which is normal here.
        if let Ok(api) = AdminClient::open(state) {
            let _unavailable = api.follow(&format!("{SERVICES}?watch=true"), || changed.notify_one()).await;
        }
        sleep(RECONNECT_DELAY).await;
    }
}

/// The ports that the host reaches now, if this process is in the namespaces. It fails if forwarding does not work.
pub(crate) async fn verified(state: &StateDir) -> anyhow::Result<Vec<Published>> {
    let mut ports = super::published(state);
    ports.retain(|port| port.error.is_none());
    if ports.is_empty() {
        return Ok(ports);
    }

    // The record may be out of date, so only the ports that RootlessKit still forwards count.
    let forwarded = Api::of(state).list().await?;
    ports.retain(|port| forwarded.iter().any(|active| active.spec == port.forward()));

    // All ports take the same path, so only the API server's is tried. A connection to the others would show up in
    // the user's applications.
    let Some(&Published { port, .. }) = ports.iter().find(|port| port.name == "apiserver") else { return Ok(ports) };

    // If the API server does not respond even here, a failure from the host would say nothing about the forwarding.
    let ca = state.pki_dir().join("ca.crt");
    let direct = timeout(probe::CHECK_TIMEOUT, probe::connect_tls((Ipv4Addr::LOCALHOST, port).into(), &ca)).await;
    if matches!(direct, Ok(Ok(_))) {
        // The launcher, which is outside, connects as a user would.
        let checked = tunnel::open(&tunnel::socket(state), &Request::CheckApiServer(port)).await;
        checked.with_context(|| format!("the host cannot connect to 127.0.0.1:{port}"))?;
    }
    Ok(ports)
}

impl Publisher<'_> {
    /// Syncs the published ports after each change of the Services, and periodically. Never returns.
    async fn keep_current(&mut self, services_changed: &Notify) {
        let mut must_list = false;
        loop {
            if let Err(error) = self.sync().await {
                eprintln!("failed to publish ports: {error:#}");
            }

            // Even without a change, the next sync retries the ports that were in use, and reads the specification.
            if timeout(RESYNC_INTERVAL, services_changed.notified()).await.is_ok() {
                must_list = true;
            }

            // If the list fails, the previous Services stay published, and it is tried again in the next round.
            if must_list && self.list_services().await.is_ok() {
                must_list = false;
            }
        }
    }

    async fn list_services(&mut self) -> anyhow::Result<()> {
        let list = AdminClient::open(self.state)?.get(SERVICES).await?;
        self.services = tree::items(&list["items"]).cloned().collect();
        Ok(())
    }

    /// Makes RootlessKit forward exactly the ports that should be published, and records the result for `trireme status`.
    async fn sync(&mut self) -> anyhow::Result<()> {
        let mut wanted = self.wanted_ports()?;
        let forwarded = self.rootlesskit.list().await?;

        // Obsolete forwards go first, because a new one may need the same port. An entry with an error gets no port.
        let to_keep = Vec::from_iter(wanted.iter().filter(|port| port.error.is_none()).map(Published::forward));
        for obsolete in forwarded.iter().filter(|active| !to_keep.contains(&active.spec)) {
            self.rootlesskit.remove(obsolete).await?;
        }

        for published in wanted.iter_mut().filter(|port| port.error.is_none()) {
            let forward = published.forward();
            if forwarded.iter().any(|active| active.spec == forward) {
                continue;
            }

            // A port may be in use on the host. That becomes a warning for this port, and the others are still added.
            if let Err(error) = self.rootlesskit.add(&forward).await {
                published.error = Some(format!("{error:#}"));
            }
        }

        // This runs every few seconds, so the file is written only after a change.
        if self.recorded.as_ref() != Some(&wanted) {
            state::write_json(&ports::file(self.state), &wanted).context("cannot record them")?;
            self.recorded = Some(wanted);
        }
        Ok(())
    }

    /// The ports of the cluster's own servers and of its Services.
    fn wanted_ports(&self) -> anyhow::Result<Vec<Published>> {
        // The holder starts before the first `up` has written these.
        let spec = self.state.spec()?.unwrap_or_default();
        let assigned = self.state.ports()?;
        let first_node = self.state.cluster()?.unwrap_or_default().node_address(1);

        let mut own = Vec::new();
        if let Some(&port) = assigned.get("apiserver") {
            own.push(("apiserver", port));
        }
        if spec.console
            && let Some(&port) = assigned.get("console")
        {
            own.push(("console", port));
        }
        if let Some(port) = spec.registry {
            own.push(("registry", port));
        }
        Ok(ports::plan(&own, first_node, &self.services))
    }
}
