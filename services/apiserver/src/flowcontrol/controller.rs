//! The actor that applies the flow control objects, maintains each FlowSchema's `Dangling` condition, and rebalances
//! seats.

use std::collections::BTreeSet;
use std::hash::RandomState;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, MissedTickBehavior, interval};
use trireme_kinds::{Kind, Registry};
use trireme_machinery::status::Status;
use trireme_machinery::{conditions, time};

use super::FlowControl;
use super::bootstrap::{GROUP, mandatory_levels, mandatory_schemas};
use super::levels::Levels;
use super::schema::{Schema, SchemaMetrics};
use super::specs::{LevelSpec, Object, SchemaSpec};
use crate::cache::{CacheReader, Dispatch, Selection, Subscription, WatchStart};
use crate::error::Error;
use crate::required_kinds;
use crate::storage::keys;
use crate::types::context::FlowIds;
use crate::types::{Context, Objects, Reader as _, Stored};

/// How often seats are reallocated.
const ADJUST_INTERVAL: Duration = Duration::from_secs(10);
/// How long the cache may take to publish an event that it has dispatched.
const CACHE_TIMEOUT: Duration = Duration::from_secs(5);
/// The name under which the controller writes.
const CONTROLLER_NAME: &str = "priority-and-fairness-config-consumer";

/// The priority and fairness configuration controller.
pub(crate) struct Controller {
    control: FlowControl,
    levels: Levels,
    hasher: RandomState,
    /// Whether a FlowSchema status update failed.
    status_stale: bool,
}

/// The controller's access to objects.
struct Clients {
    objects: Arc<dyn Objects>,
    reader: CacheReader,
}

/// The kinds of the configuration objects.
struct Kinds {
    levels: Arc<Kind>,
    schemas: Arc<Kind>,
}

// === impl Controller ===

impl Controller {
    /// Creates the [`FlowControl`] for this many seats, and its controller. Until the controller runs, only the two
    /// mandatory levels exist: exempt and catch-all. Must be called within the runtime that lives as long as the
    /// server.
    pub(crate) fn new(seats: usize) -> (FlowControl, Self) {
        let control = FlowControl::new(Vec::new());
        let levels = Levels::new(seats);
        let mut controller = Self { control: control.clone(), levels, hasher: RandomState::new(), status_stale: false };
        controller.configure(Vec::new(), Vec::new());
        (control, controller)
    }

    /// Runs until the cache stops.
    pub(crate) async fn run(mut self, objects: Arc<dyn Objects>, reader: CacheReader) {
        if let Err(error) = self.watch_config(&Clients { objects, reader }).await {
            tracing::debug!(%error, "the priority and fairness controller stopped");
        }
    }

    async fn watch_config(&mut self, clients: &Clients) -> Result<(), Error> {
        if clients.reader.cache.watch_head().wait_for(|head| head.synced).await.is_err() {
            return Err(Error::Stopped("the watch cache"));
        }
        // Use the built-in kinds, whether or not they are served.
        let kind = |plural: &str| required_kinds::kind(Registry::builtin(), GROUP, plural);
        let kinds = Kinds { levels: kind("prioritylevelconfigurations")?, schemas: kind("flowschemas")? };
        let mut ticker = interval(ADJUST_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut levels = subscribe(clients, &kinds.levels).await?;
            let mut schemas = subscribe(clients, &kinds.schemas).await?;
            self.apply_objects(clients, &kinds).await;
            loop {
                let dispatch = tokio::select! {
                    dispatch = levels.events.recv() => dispatch,
                    dispatch = schemas.events.recv() => dispatch,
                    _ = ticker.tick() => {
                        if self.status_stale || self.levels.has_quiescing() {
                            self.apply_objects(clients, &kinds).await;
                        } else {
                            self.levels.reallocate_seats();
                        }
                        continue;
                    }
                };
                // The watch ended, so subscribe again.
                let Some(Dispatch::Event(_, event)) = dispatch else { break };
                let mut revision = event.revision;
                for events in [&mut levels.events, &mut schemas.events] {
                    while let Ok(Dispatch::Event(_, event)) = events.try_recv() {
                        revision = revision.max(event.revision);
                    }
                }
                clients.reader.cache.wait_for_revision(revision, Instant::now() + CACHE_TIMEOUT).await;
                self.apply_objects(clients, &kinds).await;
            }
        }
    }

    /// Applies the current objects and updates the status of the FlowSchemas.
    async fn apply_objects(&mut self, clients: &Clients, kinds: &Kinds) {
        let levels = clients.reader.list(&kinds.levels, None);
        let levels: Vec<Object<LevelSpec>> = levels.iter().filter_map(|stored| Object::from_stored(stored)).collect();
        let level_names: BTreeSet<String> = levels.iter().map(|level| level.name.clone()).collect();
        let schemas = clients.reader.list(&kinds.schemas, None).into_iter();
        let schemas: Vec<_> = schemas.filter_map(|stored| Some((Object::from_stored(&stored)?, stored))).collect();
        let level_of = |schema: &Object<SchemaSpec>| schema.spec.priority_level_configuration.name.clone();
        let usable = schemas.iter().map(|(schema, _)| schema).filter(|schema| level_names.contains(&level_of(schema)));
        self.configure(levels, usable.cloned().collect());
        self.control.inner.configured.store(true, Ordering::Relaxed);
        self.status_stale = false;
        for (schema, stored) in schemas {
            let level = level_of(&schema);
            if let Err(status) =
                update_status(clients, &kinds.schemas, &stored, &level, level_names.contains(&level)).await
            {
                tracing::warn!(error = %status, schema = schema.name, "failed to update a FlowSchema's Dangling condition");
                self.status_stale = true;
            }
        }
    }

    /// Replaces the levels and schemas, adding the mandatory ones.
    fn configure(&mut self, mut levels: Vec<Object<LevelSpec>>, mut schemas: Vec<Object<SchemaSpec>>) {
        for level in mandatory_levels().iter().filter_map(Object::from_value) {
            if levels.iter().all(|other| other.name != level.name) {
                levels.push(level);
            }
        }
        self.levels.set(levels);
        self.control.inner.levels.store(Arc::new(self.levels.statuses()));
        for schema in mandatory_schemas().iter().filter_map(Object::from_value) {
            if schemas.iter().all(|other| other.name != schema.name) {
                schemas.push(schema);
            }
        }
        schemas.sort_by(|a, b| (a.spec.matching_precedence, &a.name).cmp(&(b.spec.matching_precedence, &b.name)));
        let schemas = schemas.into_iter().filter_map(|schema| self.build_schema(schema)).collect();
        self.control.inner.schemas.store(Arc::new(schemas));
    }

    fn build_schema(&self, object: Object<SchemaSpec>) -> Option<Arc<Schema>> {
        let level = self.levels.get(&object.spec.priority_level_configuration.name)?;
        Some(Arc::new(Schema {
            metrics: SchemaMetrics::new(&level.object.name, &object.name),
            ids: Arc::new(FlowIds { schema: object.uid, level: level.object.uid.clone() }),
            name: object.name,
            rules: object.spec.rules,
            distinguisher_method: object.spec.distinguisher_method,
            exempt: level.object.spec.is_exempt(),
            max_seats: level.object.spec.max_seats(level.nominal_seats),
            level: level.level.clone(),
            hasher: self.hasher.clone(),
        }))
    }
}

/// Subscribes to future events for a kind.
async fn subscribe(clients: &Clients, kind: &Kind) -> Result<Subscription, Error> {
    let selection = Arc::new(Selection::all(keys::key(&clients.reader.root, &kind.storage, "", "")));
    clients.reader.cache.subscribe(&kind.storage, selection, WatchStart::Now).await?.map_err(|_| Error::Compacted)
}

/// Records in a FlowSchema's status whether its level exists, unless that is already up to date.
async fn update_status(
    clients: &Clients,
    kind: &Arc<Kind>,
    stored: &Stored,
    level: &str,
    level_exists: bool,
) -> Result<(), Status> {
    let context = Context::internal(CONTROLLER_NAME);
    let now = time::format(context.now);
    let mut current = stored.value();
    if !set_dangling_condition(&mut current, level, level_exists, &now) {
        return Ok(());
    }
    let mut change = |value: &mut Value| {
        set_dangling_condition(value, level, level_exists, &now);
        Ok(())
    };
    match clients.objects.update(&context, kind, "", &stored.name, "status", &mut change).await {
        Err(status) if !status.is_not_found() => Err(status),
        _ => Ok(()),
    }
}

/// Sets a FlowSchema's `Dangling` condition. Returns whether the status changed.
fn set_dangling_condition(schema: &mut Value, level: &str, level_exists: bool, now: &str) -> bool {
    let (reason, suffix) =
        if level_exists { ("Found", "and it exists") } else { ("NotFound", "but there is no such object") };
    let message = format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?} {suffix}");
    let before = schema["status"].clone();
    conditions::set(schema, "Dangling", !level_exists, reason, &message, now);
    schema["status"] != before
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::types::{RequestInfo, UserInfo};

    #[tokio::test]
    async fn initial_configuration_exempts_masters_and_shares_seats() {
        let (control, controller) = Controller::new(600);
        let schema = |groups: &[&str]| {
            let info = RequestInfo::parse("GET", "/api/v1/pods", false, None);
            control.matching_schema(&UserInfo::new("u", groups), &info).unwrap()
        };
        assert_eq!(schema(&["system:masters", "system:authenticated"]).name, "exempt");
        assert_eq!(schema(&["system:authenticated"]).name, "catch-all");
        // A user without any group matches too.
        assert_eq!(schema(&[]).name, "catch-all");
        assert_eq!(controller.levels.get("catch-all").unwrap().nominal_seats, 600);
        assert!(!control.is_configured());
    }

    #[test]
    fn dangling_condition_is_written_once() {
        let mut schema = json!({"status": {"conditions": [{"type": "Other"}]}});
        assert!(set_dangling_condition(&mut schema, "l", false, "t1"));
        assert!(!set_dangling_condition(&mut schema, "l", false, "t2"));
        let conditions = schema["status"]["conditions"].as_array().unwrap();
        let message =
            "This FlowSchema references the PriorityLevelConfiguration object named \"l\" but there is no such object";
        assert_eq!(conditions.len(), 2);
        assert_eq!((&conditions[1]["status"], &conditions[1]["message"]), (&json!("True"), &json!(message)));
        assert!(set_dangling_condition(&mut schema, "l", true, "t3"));
        assert_eq!(schema["status"]["conditions"][1]["reason"], "Found");
    }
}
