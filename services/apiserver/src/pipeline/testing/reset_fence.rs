//! The effect of a running reset on other requests: reads wait, and the writes that it overtakes fail.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{timeout, timeout_at};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;
use trireme_testing::{GROUP, LAST, RESETS};

use crate::error::timed_out;
use crate::pipeline::Engine;
use crate::pipeline::persist::Write;
use crate::storage::txn::Guard;
use crate::types::{Context, Objects, Stored};

/// The label of a running Reset. Every request checks it, and labels are parsed already.
pub(super) const RUNNING: &str = "testing.trireme.dev/running";

impl Engine {
    pub(super) fn running_reset(&self) -> Option<Arc<Stored>> {
        self.last(self.testing.resets.as_ref()).filter(|reset| is_running(reset))
    }

    /// The revision of the last Reset, or 0. `None` if that is not known or does not matter.
    pub(super) fn reset_revision(&self) -> Option<i64> {
        let resets = self.testing.resets.as_ref().filter(|_| self.cache.head().synced)?;
        Some(self.last(Some(resets)).map_or(0, |reset| reset.revision))
    }

    /// The condition under which no reset has overtaken a write. Heartbeats go on during a reset.
    pub(in crate::pipeline) fn reset_guard(
        &self,
        context: &Context,
        write: &Write<'_>,
    ) -> Result<Option<Guard>, Status> {
        let is_exempt = self.is_lease(write.key) || write.kind.group == GROUP;
        let Some(resets) = self.testing.resets.as_ref().filter(|_| !is_exempt) else { return Ok(None) };
        let key = self.key(resets, "", LAST);
        let last = self.cache.get(&resets.storage, &key);
        let revision = last.as_ref().map_or(0, |reset| reset.revision);
        if last.is_some_and(|reset| is_running(&reset)) || context.reset_revision.is_some_and(|seen| seen != revision) {
            return Err(overtaken(&write.kind.group_resource(), crate::pipeline::fence::object_name(write)));
        }
        Ok(Some(Guard { key, revision }))
    }

    pub(super) async fn check_no_reset_since(&self, context: &Context) -> Result<(), Status> {
        match self.read_last_reset().await? {
            Some(last) if is_running(&last) || context.reset_revision.is_some_and(|seen| seen != last.revision) => {
                Err(overtaken(&context.info.group_resource(), &context.info.name))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn read_last_reset(&self) -> Result<Option<Arc<Stored>>, Status> {
        let Some(resets) = &self.testing.resets else { return Ok(None) };
        match Objects::get(self, resets, "", LAST).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Holds a read back while a reset is running, so that it cannot see half of one.
    pub(super) async fn wait_for_reset(&self, context: &Context) -> Result<(), Status> {
        let info = &context.info;
        let Some(resets) = self.testing.resets.as_ref().filter(|_| !info.is_mutating() && info.resource != "leases")
        else {
            return Ok(());
        };
        while self.running_reset().is_some() {
            let changed = self.cache.wait_for_change(&resets.storage, self.cache.snapshot_id(&resets.storage));
            // The change may have come between the two reads.
            let recheck = timeout(Duration::from_millis(20), changed);
            drop(timeout_at(context.deadline, recheck).await.map_err(|_| timed_out())?);
        }
        Ok(())
    }
}

/// 409: a reset began after the request had arrived.
pub(in crate::pipeline) fn overtaken(resource: &GroupResource, name: &str) -> Status {
    Status::conflict(resource, name, "the cluster was reset to a checkpoint during this request")
}

pub(super) fn conflict(detail: &str) -> Status {
    Status::conflict(&GroupResource::new(GROUP, RESETS), LAST, detail)
}

pub(super) fn is_running(reset: &Stored) -> bool {
    reset.label(RUNNING) == Some("true")
}
