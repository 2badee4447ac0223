//! A definition's conversion strategy.

use serde_json::Value;
use trireme_machinery::meta;

use crate::check::JsonField;

/// A definition's conversion webhook. This crate does not call it; the code that reads and writes objects does.
#[derive(Debug, Clone, PartialEq)]
pub struct Conversion {
    /// The name of the definition.
    pub definition: String,
    /// The webhook's `clientConfig`.
    pub client_config: Value,
    /// The ConversionReview versions that it supports, in order of preference.
    pub review_versions: Vec<String>,
}

impl Conversion {
    /// A definition's webhook; `None` if its versions differ only in name.
    pub(super) fn from_definition(definition: &Value) -> Option<Self> {
        let spec = JsonField::field(definition, "spec");
        let conversion = spec.get("conversion");
        if conversion.str("strategy") != "Webhook" {
            return None;
        }
        let webhook = conversion.get("webhook");
        Some(Self {
            definition: meta::name(definition).to_owned(),
            client_config: webhook.get("clientConfig").value.clone(),
            review_versions: webhook
                .list("conversionReviewVersions")
                .iter()
                .map(|version| version.text().to_owned())
                .collect(),
        })
    }
}
