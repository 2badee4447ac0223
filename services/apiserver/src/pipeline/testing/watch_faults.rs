//! Applies Faults to a watch, including those that are created while it is open.

use std::collections::BTreeSet;

use tokio::time::{Instant, sleep_until};
use trireme_machinery::status::Status;
use trireme_service::tasks;
use trireme_testing::fault::{Action, Request};

use super::faults::Fault;
use crate::pipeline::Engine;

pub(in crate::pipeline) struct WatchFaults {
    engine: Engine,
    request: Request,
    /// The matching Faults, and the snapshot that they were read from.
    faults: Vec<Fault>,
    snapshot_id: u64,
    /// The UIDs of the Faults that have affected this watch, or that were too early to expire it.
    spent: BTreeSet<Box<str>>,
    /// When the events that are being held arrived.
    held_since: Option<Instant>,
}

impl WatchFaults {
    pub(super) fn new(engine: Engine, request: Request) -> Self {
        let mut this = Self {
            engine,
            request,
            faults: Vec::new(),
            snapshot_id: u64::MAX,
            spent: BTreeSet::new(),
            held_since: None,
        };
        this.refresh();
        this.spent = this.with_action(Action::ExpireWatch).map(|fault| fault.stored.uid.clone()).collect();
        this
    }

    /// Waits until a Fault ends the watch. Cancel safe.
    pub(in crate::pipeline) async fn expired(&mut self) -> Status {
        loop {
            if let Some(error) = self.expiry() {
                return error;
            }
            self.changed().await;
        }
    }

    /// Waits until the events that have arrived may be sent, or a Fault ends the watch. Cancel safe.
    pub(in crate::pipeline) async fn release(&mut self) -> Result<(), Status> {
        let since = *self.held_since.get_or_insert_with(Instant::now);
        loop {
            self.expiry().map_or(Ok(()), Err)?;
            let end = |fault: &Fault| fault.delay().map(|delay| since + delay);
            let hold =
                self.with_action(Action::HoldEvents).find(|fault| end(fault).is_none_or(|end| end > Instant::now()));
            let Some(hold) = hold.cloned() else {
                self.held_since = None;
                return Ok(());
            };
            self.count_once(&hold);
            tokio::select! {
                () = sleep_until(end(&hold).unwrap_or(since)), if end(&hold).is_some() => {}
                () = self.changed() => {}
            }
        }
    }

    fn expiry(&mut self) -> Option<Status> {
        self.refresh();
        let fault =
            self.with_action(Action::ExpireWatch).find(|fault| !self.spent.contains(&fault.stored.uid))?.clone();
        self.count_once(&fault);
        Some(Status::expired(format!("too old resource version: injected by the Fault {:?}", fault.stored.name)))
    }

    fn count_once(&mut self, fault: &Fault) {
        if self.spent.insert(fault.stored.uid.clone()) {
            let engine = self.engine.clone();
            let fault = fault.clone();
            tasks::detach(async move { drop(engine.count(&fault).await) });
        }
    }

    fn with_action(&self, action: Action) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(move |fault| fault.spec.action == action)
    }

    fn storage(&self) -> &str {
        self.engine.testing.faults.as_ref().map_or("", |kind| &kind.storage)
    }

    fn refresh(&mut self) {
        let snapshot_id = self.engine.cache.snapshot_id(self.storage());
        if std::mem::replace(&mut self.snapshot_id, snapshot_id) != snapshot_id {
            self.faults = self.engine.faults();
            self.faults.retain(|fault| fault.spec.matches(&self.request));
        }
    }

    async fn changed(&self) {
        self.engine.cache.wait_for_change(self.storage(), self.snapshot_id).await;
    }
}
