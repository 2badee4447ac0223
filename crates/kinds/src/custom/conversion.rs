//! A definition's conversion strategy.

use serde_json::Value;
use trireme_machinery::meta;

use crate::check::Node;

/// The webhook that a definition names. It is called by whoever reads and writes; nothing here does.
#[derive(Debug, Clone, PartialEq)]
pub struct Conversion {
    /// The name of the definition.
    pub definition: String,
    /// Where the webhook is, as `clientConfig` says it.
    pub client_config: Value,
    /// The versions of ConversionReview that it understands, the best first.
    pub review_versions: Vec<String>,
}

impl Conversion {
    /// The webhook of a definition; None where its versions differ in nothing but their names.
    pub(super) fn of(definition: &Value) -> Option<Self> {
        let spec = Node::of(definition, "spec");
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
