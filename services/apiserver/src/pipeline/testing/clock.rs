//! Starts an advance of the clock, and waits until the controllers have carried it out.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::time::timeout_at;
use trireme_kinds::Kind;
use trireme_machinery::duration;
use trireme_machinery::status::Status;
use trireme_testing::simulation::NODE_LABEL;
use trireme_testing::{ClockStatus, LAST};

use crate::pipeline::Engine;
use crate::storage::{Outcome, Transaction};
use crate::types::{Context, Reader as _};

impl Engine {
    pub(super) async fn advance_clock(
        &self,
        context: &Context,
        kind: &Arc<Kind>,
        mut advance: Value,
        dry_run: bool,
    ) -> Result<Value, Status> {
        if let Some(node) = self.real_node() {
            let detail = format!("the node {node} is not simulated, and the clock of its machine would not follow");
            return Err(Status::conflict(&kind.group_resource(), LAST, detail));
        }
        let nanoseconds = duration::parse(advance["spec"]["duration"].as_str().unwrap_or_default());
        let millis = nanoseconds.map_err(|error| Status::bad_request(error.to_string()))?.unsigned_abs() / 1_000_000;
        let target = loop {
            let previous = self.read_key(kind, &self.key(kind, "", LAST), context.deadline).await?;
            let mut status = previous.as_ref().map(|it| ClockStatus::of(&it.value())).unwrap_or_default();
            status.target_millis += millis;
            advance["status"] = json!(status);
            if dry_run {
                return Ok(advance);
            }
            let change = self.replace_last(context, kind, &advance, previous.map_or(0, |it| it.revision))?;
            if let Outcome::Written(revision) = self.transact(context, &Transaction::new(change)).await? {
                context.record_write(revision);
                break status.target_millis;
            }
        };
        loop {
            let snapshot_id = self.cache.snapshot_id(&kind.storage);
            let mut stored = self.last(Some(kind)).map(|it| it.value()).unwrap_or_default();
            if ClockStatus::of(&stored).settled_millis >= target {
                advance["status"] = stored["status"].take();
                return Ok(advance);
            }
            if timeout_at(context.deadline, self.cache.wait_for_change(&kind.storage, snapshot_id)).await.is_err() {
                let detail =
                    "the advance has not finished; it continues if the controllers run with --enable-test-clock";
                return Err(Status::timeout(detail, 0));
            }
        }
    }

    /// A node that sends heartbeats without being simulated.
    fn real_node(&self) -> Option<String> {
        let kinds = self.kinds();
        let leases = kinds.by_resource("coordination.k8s.io", "v1", "leases")?;
        let nodes = self.reader.list(&*kinds.by_resource("", "v1", "nodes")?, None);
        let mut others = nodes.iter().filter(|node| node.label(NODE_LABEL) != Some("true"));
        others
            .find(|node| self.reader.get(&leases, "kube-node-lease", &node.name).is_some())
            .map(|it| it.name.to_string())
    }
}
