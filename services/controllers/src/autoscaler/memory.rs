//! The actor that holds what the worker remembers of each autoscaler between evaluations.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use actix::{Actor, AsyncContext as _, Context, Handler, Message, MessageResult};
use trireme_client::ObjectKey;
use trireme_machinery::labels::Selector;

use super::behavior::History;

/// What is remembered of one autoscaler.
#[derive(Clone)]
pub(super) struct Record {
    pub(super) uid: String,
    /// The epoch of the shard lease under which it was written. Under another, some other worker may have scaled in between.
    pub(super) epoch: Option<i64>,
    pub(super) history: History,
    /// The selector of its target's Pods.
    pub(super) selector: Option<Selector>,
}

pub(super) struct Memory {
    records: BTreeMap<ObjectKey, (Instant, Record)>,
    /// A record that is not saved for this long belongs to an autoscaler that was deleted or has moved to another worker.
    expiry: Duration,
}

impl Memory {
    pub(super) fn new(expiry: Duration) -> Self {
        Self { records: BTreeMap::new(), expiry }
    }
}

impl Actor for Memory {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        context.run_interval(self.expiry, |memory, _| {
            let expiry = memory.expiry;
            memory.records.retain(|_, (saved, _)| saved.elapsed() < expiry);
        });
    }
}

/// Returns an autoscaler's record.
pub(super) struct Load(pub(super) ObjectKey);

impl Message for Load {
    type Result = Option<Record>;
}

impl Handler<Load> for Memory {
    type Result = Option<Record>;

    fn handle(&mut self, Load(key): Load, _: &mut Self::Context) -> Self::Result {
        self.records.get(&key).map(|(_, record)| record.clone())
    }
}

/// Replaces an autoscaler's record.
pub(super) struct Save(pub(super) ObjectKey, pub(super) Record);

impl Message for Save {
    type Result = ();
}

impl Handler<Save> for Memory {
    type Result = ();

    fn handle(&mut self, Save(key, record): Save, _: &mut Self::Context) {
        self.records.insert(key, (Instant::now(), record));
    }
}

/// Returns the Pod selectors of the other autoscalers in this one's namespace.
pub(super) struct Neighbors(pub(super) ObjectKey);

impl Message for Neighbors {
    type Result = Vec<(ObjectKey, Selector)>;
}

impl Handler<Neighbors> for Memory {
    type Result = MessageResult<Neighbors>;

    fn handle(&mut self, Neighbors(key): Neighbors, _: &mut Self::Context) -> Self::Result {
        let from_namespace = self.records.range(ObjectKey::new(key.namespace.clone(), "")..);
        let others = from_namespace
            .take_while(|(other, _)| other.namespace == key.namespace)
            .filter(|(other, _)| **other != key);
        MessageResult(
            others.filter_map(|(other, (_, record))| Some((other.clone(), record.selector.clone()?))).collect(),
        )
    }
}
