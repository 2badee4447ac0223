//! ClusterTrustBundle (v1 of certificates.k8s.io).

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;
use trireme_machinery::pem::{self, Block};

use crate::check::{IMMUTABLE, JsonField};
use crate::definition::Definition;
use crate::hooks::{Context, Hooks};
use crate::rules::NameRule;
use crate::table::{NAME, TableColumn, column, field};
use crate::{cells, signers};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("certificates.k8s.io", "v1", "ClusterTrustBundle", "clustertrustbundles")
        .cluster_scoped()
        .requires_resource_version()
        .name_rule(NameRule::OfKind)
        .hooks(ClusterTrustBundle)
}

#[derive(Debug)]
struct ClusterTrustBundle;

impl Hooks for ClusterTrustBundle {
    fn table(&self) -> &'static [TableColumn] {
        TABLE
    }

    fn selectable_field_names(&self) -> Vec<&str> {
        vec!["spec.signerName"]
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = validate_names(obj);
        validate_anchors(&JsonField::field(obj, "spec").get("trustBundle"), &mut errors);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = validate_names(new);
        let (spec, old_spec) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
        // An unchanged bundle is not validated again, in case a later release is stricter.
        if spec.str("trustBundle") != old_spec.str("trustBundle") {
            validate_anchors(&spec.get("trustBundle"), &mut errors);
        }
        if spec.str("signerName") != old_spec.str("signerName") {
            spec.invalid("signerName", IMMUTABLE, &mut errors);
        }
        errors
    }
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("SignerName", "string", field("certificates.v1.ClusterTrustBundleSpec", "signerName"), |o, _| {
        cells::text_or(o, "spec.signerName", "<none>")
    }),
];

const MAX_BYTES: usize = 1024 * 1024;
/// Shown instead of a bundle, which may be long.
const OMITTED: &str = "<value omitted>";

/// Validates the bundle's name and signer name.
fn validate_names(obj: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let signer = JsonField::field(obj, "spec").get("signerName");
    for (key, is_prefix) in [("generateName", true), ("name", false)] {
        let name = obj["metadata"][key].as_str().unwrap_or_default();
        if !name.is_empty() {
            let messages = signers::validate_bundle_name(signer.text(), name, is_prefix).into_iter();
            errors.extend(messages.map(|detail| field::invalid(&Path::new("metadata").child(key), name, detail)));
        }
    }
    if !signer.text().is_empty() {
        signers::validate_name(&signer, &mut errors);
    }
    errors
}

/// Validates the certificates: at least one, all CAs, and no duplicates.
fn validate_anchors(bundle: &JsonField<'_>, errors: &mut ErrorList) {
    if bundle.text().len() > MAX_BYTES {
        errors.push(field::too_long(&bundle.path, MAX_BYTES));
        return;
    }
    let mut problems = Vec::new();
    let mut found: BTreeMap<Vec<u8>, Vec<usize>> = BTreeMap::new();
    for (index, block) in pem::blocks(bundle.text()).into_iter().enumerate() {
        match block_error(&block) {
            Some(problem) => problems.push(format!("entry {index} {problem}")),
            None => found.entry(block.contents).or_default().push(index),
        }
    }
    if problems.is_empty() && found.is_empty() {
        problems.push("at least one trust anchor must be provided".to_owned());
    }
    if problems.is_empty() {
        for indices in found.values().filter(|indices| indices.len() > 1) {
            let indices: Vec<String> = indices.iter().map(ToString::to_string).collect();
            problems.push(format!("duplicate trust anchor (indices [{}])", indices.join(" ")));
        }
    }
    errors.extend(problems.into_iter().map(|problem| field::invalid(&bundle.path, OMITTED, problem)));
}

fn block_error(block: &Block) -> Option<String> {
    if block.label != "CERTIFICATE" {
        return Some(format!("has bad block type: {}", block.label));
    }
    if block.has_headers {
        return Some("has PEM block headers".to_owned());
    }
    let Ok(([], certificate)) = x509_parser::parse_x509_certificate(&block.contents) else {
        return Some("does not parse as X.509".to_owned());
    };
    let is_ca = certificate.basic_constraints().ok().flatten().is_some_and(|basic| basic.value.ca);
    (!is_ca).then(|| "does not have the CA bit set".to_owned())
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use serde_json::json;

    use super::*;

    /// A CA or leaf certificate.
    fn certificate(is_ca: IsCa) -> String {
        let mut params = CertificateParams::default();
        params.is_ca = is_ca;
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem()
    }

    fn errors_for(name: &str, signer: &str, bundle: &str) -> String {
        let obj = json!({"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": bundle}});
        let errors = ClusterTrustBundle.validate(&obj, &Context::internal(jiff::Timestamp::UNIX_EPOCH));
        errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    }

    /// The cases and messages are those of `TestValidateClusterTrustBundle` in Kubernetes 1.37.
    #[test]
    fn validates_names_and_trust_anchors() {
        let good = certificate(IsCa::Ca(BasicConstraints::Unconstrained));
        let other = certificate(IsCa::Ca(BasicConstraints::Unconstrained));
        assert_eq!(errors_for("foo", "", &good), "");
        assert_eq!(errors_for("k8s.io:bar:foo", "k8s.io/bar", &format!("{good}\n{other}")), "");
        let name = |name: &str, detail: &str| format!("metadata.name: Invalid value: {name:?}: {detail}");
        let colon = "ClusterTrustBundle without signer name must not have \":\" in its name";
        assert_eq!(errors_for("k8s.io:bar:foo", "", &good), name("k8s.io:bar:foo", colon));
        let prefix = "ClusterTrustBundle for signerName k8s.io/bar must be named with prefix k8s.io:bar:";
        assert_eq!(errors_for("foo", "k8s.io/bar", &good), name("foo", prefix));
        let bundle = |detail: &str| format!("spec.trustBundle: Invalid value: \"<value omitted>\": {detail}");
        for (text, detail) in [
            ("garbage".to_owned(), "at least one trust anchor must be provided"),
            (good.replace("CERTIFICATE", "NOTACERTIFICATE"), "entry 0 has bad block type: NOTACERTIFICATE"),
            (good.replacen("-----\n", "-----\nkey: value\n\n", 1), "entry 0 has PEM block headers"),
            (
                "-----BEGIN CERTIFICATE-----\nZ2FyYmFnZQ==\n-----END CERTIFICATE-----\n".to_owned(),
                "entry 0 does not parse as X.509",
            ),
            (certificate(IsCa::ExplicitNoCa), "entry 0 does not have the CA bit set"),
            (format!("{good}{other}{good}"), "duplicate trust anchor (indices [0 2])"),
        ] {
            assert_eq!(errors_for("foo", "", &text), bundle(detail));
        }
    }

    #[test]
    fn the_signer_is_immutable_and_unchanged_bundles_stay_valid() {
        let bundle = |signer: &str, bundle: &str| {
            let name = if signer.is_empty() { "foo".to_owned() } else { "k8s.io:bar:foo".to_owned() };
            json!({"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": bundle}})
        };
        let update = |new: &Value, old: &Value| {
            let errors = ClusterTrustBundle.validate_update(new, old, &Context::internal(jiff::Timestamp::UNIX_EPOCH));
            errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
        };
        assert_eq!(update(&bundle("", "old"), &bundle("", "old")), "");
        let empty = "spec.trustBundle: Invalid value: \"<value omitted>\": at least one trust anchor must be provided";
        assert_eq!(update(&bundle("", "new"), &bundle("", "old")), empty);
        let changed = "spec.signerName: Invalid value: \"k8s.io/bar\": field is immutable";
        assert_eq!(update(&bundle("k8s.io/bar", "old"), &bundle("", "old")), changed);
    }
}
