//! Field selectors on custom resources with a conversion webhook, which can be evaluated only after conversion.

use std::iter;
use std::sync::Arc;

use trireme_kinds::Kind;
use trireme_machinery::fields;
use trireme_machinery::status::Status;

use super::versions;
use crate::cache::{Change, Event, Selection};
use crate::conversion::{Converter, uses_webhook};

/// Returns the part of a selection that can be evaluated on stored objects, or `None` if all of it can.
pub(super) fn prefilter(kind: &Kind, selection: &Selection) -> Option<Selection> {
    let is_version_independent = |requirement: &fields::Requirement| {
        matches!(requirement.field.as_str(), "metadata.name" | "metadata.namespace")
    };
    if !uses_webhook(kind) || selection.fields.requirements().iter().all(is_version_independent) {
        return None;
    }
    Some(Selection { fields: fields::Selector::everything(), ..selection.clone() })
}

/// Watch events that may match the selection.
pub(super) struct UnfilteredEvents {
    selection: Arc<Selection>,
    events: Vec<Arc<Event>>,
}

// === impl UnfilteredEvents ===

impl UnfilteredEvents {
    pub(super) fn new(selection: Arc<Selection>) -> Self {
        Self { selection, events: Vec::new() }
    }

    pub(super) fn push(&mut self, event: Arc<Event>) {
        self.events.push(event);
    }

    pub(super) fn clear(&mut self) {
        self.events.clear();
    }

    /// Returns the matching events, converted to the requested version, and how each affects the selection.
    pub(super) async fn filter_converted(
        &self,
        converter: &Converter,
        kind: &Arc<Kind>,
    ) -> Result<Vec<(Change, Event)>, Status> {
        let objects = self.events.iter().flat_map(|event| iter::once(&event.object).chain(&event.previous));
        let mut converted =
            versions::to_requested_version(converter, kind, objects.cloned().collect()).await?.into_iter();
        let mut matching = Vec::new();
        for event in &self.events {
            let Some(object) = converted.next() else { break };
            let previous = event.previous.as_ref().and_then(|_| converted.next());
            let event = Event::new(event.revision, object, previous, event.deleted);
            matching.extend(self.selection.change_for(&event).map(|change| (change, event)));
        }
        Ok(matching)
    }
}
