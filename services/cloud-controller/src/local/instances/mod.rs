//! The actor that polls the inventory directory and records the instances in the database.
//!
//! Lookups never wait for the database, so Nodes join during its outage. The table remembers the instances that were
//! removed from the directory while this process was not running.

mod presence;
mod sql;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Handler, Message, WrapFuture as _};
use k8s_openapi::api::core::v1::Node;
use trireme_service::actor::{self, Address, Limits};

use self::presence::{InstanceTracker, State};
use super::table::Table;
use crate::config::LocalArgs;
use crate::objects::NodeExt as _;
use crate::provider::{Instance, InstanceMetadata, Instances};
use trireme_machine::inventory;

/// The prefix of provider IDs, which is followed by the node's name.
const PROVIDER_ID_PREFIX: &str = "trireme://local/";
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
const SYNC_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Inventory {
    directory: PathBuf,
    zone: String,
    table: Table,
    presence: InstanceTracker,
}

#[derive(Message)]
#[rtype(result = "anyhow::Result<Instance>")]
struct Lookup {
    name: String,
    /// The Node has this provider's ID, so its instance once existed even if the database has lost it.
    has_provider_id: bool,
}

impl Inventory {
    pub(super) fn start(directory: &Path, args: &LocalArgs) -> anyhow::Result<Address<Self>> {
        let table = Table::open(&args.database, "cloud_instances", sql::MIGRATIONS)?;
        let (directory, zone, delay) = (directory.to_owned(), args.zone.clone(), args.instance_removal_delay);
        anyhow::ensure!(directory.is_dir(), "--instances-dir: {} is not a directory", directory.display());
        let create = move || Self {
            directory: directory.clone(),
            zone: zone.clone(),
            table: table.clone(),
            presence: InstanceTracker::new(delay),
        };
        Ok(actor::spawn("inventory", create, Limits::default()))
    }

    fn scan(&mut self) -> anyhow::Result<()> {
        let entries = inventory::read(&self.directory);
        // An unreadable directory counts as an empty one, which removes nothing.
        self.presence.observe(entries.as_ref().ok().cloned().unwrap_or_default(), Instant::now());
        entries.map(drop)
    }

    /// Writes the instances to the database, loads those that exist only there, and schedules the next round.
    fn store(&mut self, context: &mut actix::Context<Self>) {
        let (table, zone, states) = (self.table.clone(), self.zone.clone(), self.presence.states(Instant::now()));
        let store = async move { table.run(async |db| sql::save_states(db, &states, &zone).await).await };
        context.spawn(store.into_actor(self).map(|result, this, context| {
            match result {
                Ok(names) => names.iter().for_each(|name| this.presence.track(name, Instant::now())),
                Err(error) => tracing::warn!(error = format!("{error:#}"), "failed to store the instances; retrying"),
            }
            context.run_later(SYNC_INTERVAL, Self::store);
        }));
    }
}

impl Actor for Inventory {
    type Context = actix::Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        // Lookups report the error.
        let _unreadable = self.scan();
        context.run_interval(SCAN_INTERVAL, |this, _| drop(this.scan()));
        self.store(context);
    }
}

impl Handler<Lookup> for Inventory {
    type Result = anyhow::Result<Instance>;

    fn handle(&mut self, Lookup { name, has_provider_id }: Lookup, _: &mut Self::Context) -> Self::Result {
        self.scan()?;
        if has_provider_id {
            self.presence.track(&name, Instant::now());
        }
        Ok(match self.presence.state(&name, Instant::now()) {
            Some(State::Running(entry)) => Instance::Running(InstanceMetadata {
                provider_id: format!("{PROVIDER_ID_PREFIX}{name}"),
                instance_type: "trireme".to_owned(),
                region: "local".to_owned(),
                zone: self.zone.clone(),
                address: entry.address.into(),
            }),
            Some(State::Stopped) => Instance::Stopped,
            Some(State::Removed) => Instance::Removed,
            None => Instance::Unmanaged,
        })
    }
}

#[async_trait::async_trait]
impl Instances for Address<Inventory> {
    async fn lookup(&self, node: &Node) -> anyhow::Result<Instance> {
        let name = match node.provider_id().map(|id| id.strip_prefix(PROVIDER_ID_PREFIX)) {
            Some(Some(name)) => name,
            Some(None) => return Ok(Instance::Unmanaged),
            None => node.name(),
        };
        self.send(Lookup { name: name.to_owned(), has_provider_id: node.provider_id().is_some() }).await?
    }
}
