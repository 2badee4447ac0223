//! The actor that stores each autoscaler's state between evaluations.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use actix::{Actor, AsyncContext as _, Context, Handler, Message, MessageResult};
use trireme_client::ObjectKey;
use trireme_machinery::labels::Selector;

use super::behavior::History;

/// The stored state of one autoscaler.
#[derive(Clone)]
pub(super) struct Record {
    pub(super) uid: String,
    /// The shard lease epoch at the time of writing. If it has changed, another worker may have scaled the target
    /// since.
    pub(super) epoch: Option<i64>,
    pub(super) history: History,
    /// The selector of its target's Pods.
    pub(super) selector: Option<Selector>,
}

pub(super) struct AutoscalerState {
    records: BTreeMap<ObjectKey, (Instant, Record)>,
    /// A record that is not saved for this long belongs to an autoscaler that was deleted or has moved to another
    /// worker.
    expiry: Duration,
}

impl AutoscalerState {
    pub(super) fn new(expiry: Duration) -> Self {
        Self { records: BTreeMap::new(), expiry }
    }
}

impl Actor for AutoscalerState {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        context.run_interval(self.expiry, |state, _| {
            let expiry = state.expiry;
            state.records.retain(|_, (saved_at, _)| saved_at.elapsed() < expiry);
        });
    }
}

/// Returns an autoscaler's record.
pub(super) struct Load(pub(super) ObjectKey);

impl Message for Load {
    type Result = Option<Record>;
}

impl Handler<Load> for AutoscalerState {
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

impl Handler<Save> for AutoscalerState {
    type Result = ();

    fn handle(&mut self, Save(key, record): Save, _: &mut Self::Context) {
        self.records.insert(key, (Instant::now(), record));
    }
}

/// Returns the Pod selectors of the other autoscalers in this one's namespace.
pub(super) struct ListSelectors(pub(super) ObjectKey);

impl Message for ListSelectors {
    type Result = Vec<(ObjectKey, Selector)>;
}

impl Handler<ListSelectors> for AutoscalerState {
    type Result = MessageResult<ListSelectors>;

    fn handle(&mut self, ListSelectors(key): ListSelectors, _: &mut Self::Context) -> Self::Result {
        let from_namespace = self.records.range(ObjectKey::new(key.namespace.clone(), "")..);
        let others = from_namespace
            .take_while(|(other, _)| other.namespace == key.namespace)
            .filter(|(other, _)| **other != key);
        MessageResult(
            others.filter_map(|(other, (_, record))| Some((other.clone(), record.selector.clone()?))).collect(),
        )
    }
}
