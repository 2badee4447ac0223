//! The actor that follows the plugins' devices, and reserves them one request at a time.

use super::plugin::Plugin;
use super::records::{self, Candidates, Record};
use super::{Inventory, Resource};
use crate::blocking;
use crate::error::{Error, Result};
use crate::files::write_durably;
use actix::{Actor, ActorFutureExt as _, AtomicResponse, Context, Handler, Message, WrapFuture as _};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::Instrument as _;
use trireme_service::tasks;

/// After a panic it continues with the published inventory, which the plugins' streams keep current.
pub(super) struct Manager {
    pub(super) pods_dir: PathBuf,
    /// The file with the names of the resources.
    pub(super) checkpoint: PathBuf,
    pub(super) inventory: watch::Sender<Inventory>,
}

/// A plugin has connected. It replaces an earlier one for the same resource.
#[derive(Message)]
#[rtype(result = "Result<()>")]
pub(super) struct Register {
    pub(super) resource: String,
    pub(super) plugin: Plugin,
}

/// Responds with the container's record, after filling this one with `count` devices if it has none.
#[derive(Message)]
#[rtype(result = "Result<Record>")]
pub(super) struct Reserve {
    pub(super) request: Record,
    pub(super) count: usize,
}

impl Actor for Manager {
    type Context = Context<Self>;
}

impl Handler<Register> for Manager {
    type Result = AtomicResponse<Self, Result<()>>;

    fn handle(&mut self, Register { resource, plugin }: Register, _: &mut Context<Self>) -> Self::Result {
        // A restarted kubelet must know that the name is a device's before it starts a container that requests it.
        let mut names: std::collections::BTreeSet<_> = self.inventory.borrow().keys().cloned().collect();
        names.insert(resource.clone());
        let checkpoint = self.checkpoint.clone();
        let stored = blocking::run(move || write_durably(&checkpoint, &names)).into_actor(self);
        AtomicResponse::new(Box::pin(stored.map(move |stored, manager, _| {
            stored?;
            let (plugin, inventory) = (Arc::new(plugin), manager.inventory.clone());
            let registered = Resource { plugin: Some(plugin.clone()), ..Resource::default() };
            inventory.send_modify(|inventory| drop(inventory.insert(resource.clone(), registered)));
            tracing::info!(resource, "registered device plugin");
            tasks::detach(follow(inventory, resource, plugin));
            Ok(())
        })))
    }
}

/// Publishes the plugin's devices until it stops or is replaced. Without a plugin, they are unhealthy.
async fn follow(inventory: watch::Sender<Inventory>, name: String, plugin: Arc<Plugin>) {
    let mut lists = plugin.watch().await;
    loop {
        let list = async { lists.as_mut()?.message().await.ok()? }.await;
        let mut is_current = false;
        inventory.send_modify(|inventory| {
            let is_own = |resource: &&mut Resource| resource.plugin.as_ref().is_some_and(|it| Arc::ptr_eq(it, &plugin));
            let Some(resource) = inventory.get_mut(&name).filter(is_own) else { return };
            is_current = list.is_some();
            match list {
                Some(list) => {
                    resource.devices = list.devices.into_iter().map(|device| (device.id.clone(), device)).collect()
                }
                None => {
                    tracing::warn!(resource = name, "lost the connection to a device plugin");
                    resource.plugin = None;
                }
            }
        });
        if !is_current {
            return;
        }
    }
}

impl Handler<Reserve> for Manager {
    type Result = AtomicResponse<Self, Result<Record>>;

    fn handle(&mut self, Reserve { request, count }: Reserve, _: &mut Context<Self>) -> Self::Result {
        let resource = self.inventory.borrow().get(&request.resource).cloned().unwrap_or_default();
        let reserved = reserve(self.pods_dir.clone(), resource, request, count).in_current_span();
        AtomicResponse::new(Box::pin(reserved.into_actor(self)))
    }
}

async fn reserve(pods_dir: PathBuf, resource: Resource, request: Record, count: usize) -> Result<Record> {
    let directory = pods_dir.clone();
    let mut records = blocking::run(move || records::read_all(&directory)).await?;
    let plugin = resource.plugin(&request.resource)?;
    if let Some(index) = records.iter().position(|record| record.is_for_same_request(&request)) {
        let existing = records.swap_remove(index);
        match existing.devices.iter().find(|id| !resource.healthy().any(|healthy| healthy == *id)) {
            None => return Ok(existing),
            Some(id) if existing.response.is_some() => {
                return Err(Error::Pod(format!(
                    "the device plugin of {} does not report {id} as healthy",
                    request.resource
                )));
            }
            // No container has had them, so others will do.
            Some(_) => {}
        }
    }
    let candidates = Candidates::new(resource.healthy(), &records, &request);
    let too_few = || {
        let (name, available) = (&request.resource, candidates.reusable.len() + candidates.free.len());
        Error::Pod(format!(
            "the device plugin of {name} has too few healthy devices: requested {count}, available {available}"
        ))
    };
    candidates.pick(count, &[]).ok_or_else(too_few)?;
    let devices = candidates.pick(count, &plugin.preferred(&candidates, count).await?).ok_or_else(too_few)?;
    let record = Record { devices, ..request };
    blocking::run(move || record.write(&pods_dir).map(|()| record)).await
}
