//! Assembles a list response.

use serde_json::{Map, Value, json};

use super::{ListResponse, response_object};
use crate::types::Stored;

// === impl ListResponse ===

impl ListResponse {
    /// The list as JSON.
    pub(crate) fn value(&self) -> Value {
        let items: Vec<Value> = self.items.iter().map(|item| self.item(item)).collect();
        json!({
            "kind": self.kind.list_kind,
            "apiVersion": self.kind.api_version(),
            "metadata": self.object_list_metadata(),
            "items": items,
        })
    }

    /// Returns one list item. It has no kind of its own, unless it is a custom resource.
    fn item(&self, stored: &std::sync::Arc<Stored>) -> Value {
        let mut item = response_object(&self.kind, stored.clone()).value();
        if let Some(map) = item.as_object_mut().filter(|_| self.kind.custom.is_none()) {
            map.remove("kind");
            map.remove("apiVersion");
        }
        item
    }

    /// The list's `metadata`.
    pub(crate) fn metadata(&self) -> Map<String, Value> {
        let mut metadata = Map::new();
        metadata.insert("resourceVersion".to_owned(), Value::String(self.revision.to_string()));
        if !self.continue_token.is_empty() {
            metadata.insert("continue".to_owned(), Value::String(self.continue_token.clone()));
        }
        if let Some(remaining) = self.remaining {
            metadata.insert("remainingItemCount".to_owned(), Value::from(remaining));
        }
        if let Some(shards) = &self.shards {
            metadata.insert("shardInfo".to_owned(), json!({"selector": shards.to_string()}));
        }
        metadata
    }

    /// The `metadata` of a list of full objects. Custom resource lists always include `continue`.
    pub(crate) fn object_list_metadata(&self) -> Map<String, Value> {
        let mut metadata = self.metadata();
        if self.kind.custom.is_some() {
            metadata.entry("continue").or_insert_with(|| "".into());
        }
        metadata
    }
}
