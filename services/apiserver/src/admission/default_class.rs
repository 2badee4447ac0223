//! Selects the default class for an object that specifies none.

use std::sync::Arc;

use serde_json::Value;
use trireme_machinery::meta;

use crate::types::Stored;

/// The name of the newest of `classes` that one of these annotations marks as the default. On a tie the first wins.
pub(super) fn select(classes: &[Arc<Stored>], annotations: &[&str]) -> Option<String> {
    let is_default = |class: &Value| annotations.iter().any(|key| meta::annotation(class, key) == Some("true"));
    let defaults = classes.iter().map(|class| class.value()).filter(is_default);
    let newest = defaults.min_by(|a, b| {
        meta::creation_timestamp(b).cmp(&meta::creation_timestamp(a)).then_with(|| meta::name(a).cmp(meta::name(b)))
    });
    newest.map(|class| meta::name(&class).to_owned())
}
