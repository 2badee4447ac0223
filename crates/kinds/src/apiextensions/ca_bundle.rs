//! Validates the CA bundle of a conversion webhook.
//!
//! A CRD may be created with a placeholder that a CA injector replaces later. It becomes established only once the
//! bundle is valid, and the bundle cannot be made invalid after that.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use trireme_machinery::path::Path;
use trireme_machinery::{field, pem, tree};

/// Validates a definition's CA bundle, if it has one.
pub(super) fn validate(definition: &Value) -> Option<field::Error> {
    let bundle = tree::text(definition, &["spec", "conversion", "webhook", "clientConfig", "caBundle"]);
    let blocks = pem::blocks(&String::from_utf8_lossy(&STANDARD.decode(bundle).unwrap_or_default()));
    let is_certificate = |block: &pem::Block| {
        block.label == "CERTIFICATE"
            && !block.has_headers
            && x509_parser::parse_x509_certificate(&block.contents).is_ok()
    };
    if bundle.is_empty() || blocks.iter().any(is_certificate) {
        return None;
    }
    let detail = if blocks.is_empty() {
        "unable to parse bytes as PEM block"
    } else {
        "no valid certificate authority data seen"
    };
    let at = Path::new("spec").child("conversion").child("webhookClientConfig").child("caBundle");
    Some(field::invalid(&at, bundle, format!("unable to load root certificates: {detail}")))
}
