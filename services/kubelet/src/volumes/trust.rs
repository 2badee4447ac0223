//! Projects ClusterTrustBundles into one file of certificates.

use crate::api::Objects;
use crate::error::{Error, Result};
use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::ClusterTrustBundleProjection;
use std::collections::BTreeSet;
use std::sync::Arc;
use trireme_machinery::labels::Selector;
use trireme_machinery::pem::{self, Block};

/// The certificates that a projection selects, as PEM. They are deduplicated, and their order has no meaning.
pub(super) async fn trust_anchors(source: &ClusterTrustBundleProjection, objects: &dyn Objects) -> Result<Vec<u8>> {
    let bundles = objects.trust_bundles().await?;
    let selected = match (&source.name, &source.signer_name) {
        (Some(name), _) => by_name(&bundles, name),
        (None, Some(signer)) => by_signer(&bundles, signer, source)?,
        (None, None) => {
            let reason = "ClusterTrustBundle projection requires either name or signerName to be set";
            return Err(Error::Pod(reason.into()));
        }
    };
    if selected.is_empty() && source.optional != Some(true) {
        return Err(match &source.name {
            Some(name) => Error::NotFound(format!(
                "while getting ClusterTrustBundle: clustertrustbundle.certificates.k8s.io \"{name}\" not found"
            )),
            None => Error::Pod("combination of signerName and labelSelector matched zero ClusterTrustBundles".into()),
        });
    }
    let certificates: BTreeSet<Vec<u8>> =
        selected.iter().flat_map(|bundle| pem::blocks(&bundle.spec.trust_bundle)).map(|block| block.contents).collect();
    Ok(certificates.into_iter().map(|contents| certificate(contents).encode()).collect::<String>().into_bytes())
}

/// A PEM block for a certificate.
pub(super) fn certificate(contents: Vec<u8>) -> Block {
    Block { label: "CERTIFICATE".into(), has_headers: false, contents }
}

fn by_name<'a>(bundles: &'a [Arc<ClusterTrustBundle>], name: &str) -> Vec<&'a ClusterTrustBundle> {
    let matching = bundles.iter().filter(|bundle| bundle.metadata.name.as_deref() == Some(name));
    matching.map(|bundle| &**bundle).collect()
}

/// The signer's bundles that match the label selector. A missing selector matches none, and an empty one matches all.
fn by_signer<'a>(
    bundles: &'a [Arc<ClusterTrustBundle>],
    signer: &str,
    source: &ClusterTrustBundleProjection,
) -> Result<Vec<&'a ClusterTrustBundle>> {
    let invalid = |error: String| Error::Pod(format!("while parsing label selector: {error}"));
    let selector = serde_json::to_value(&source.label_selector).map_err(|error| invalid(error.to_string()))?;
    let selector = Selector::from_label_selector(&selector).map_err(|error| invalid(error.to_string()))?;
    let signed = bundles.iter().filter(|bundle| bundle.spec.signer_name.as_deref() == Some(signer));
    Ok(signed.filter(|bundle| selector.matches(&bundle.metadata.labels)).map(|bundle| &**bundle).collect())
}
