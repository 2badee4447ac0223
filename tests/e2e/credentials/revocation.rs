//! A removed node gets no certificate from a request that was still pending.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::json;
use trireme_pki::{Identity, Pair, Pki};
use trireme_testkit::{Cluster, Options, kubectl, poll, trireme_binary};

use crate::support::LONG_TIMEOUT;

#[test]
fn a_request_from_before_a_nodes_removal_is_not_signed() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,apiserver,controllers"))?;
    let directory = cluster.state().join("pki");
    let pki = Pki::open(&directory)?;
    let request = |name: &str, node: &str| {
        let Pair { cert, key } = pki.issue(&Identity::kubelet(node))?;
        let credentials = format!("--client-certificate={} --client-key={}", cert.display(), key.display());
        let arguments = format!("create --validate=false -f - --token=none {credentials}");
        cluster.kubectl_with(&Vec::from_iter(arguments.split(' ')), &signing_request(name, node)?)?.ok()
    };
    let is_signed = |name: &str| {
        anyhow::Ok(!cluster.kubectl(&format!("get csr {name} -o jsonpath={{.status.certificate}}"))?.ok()?.is_empty())
    };
    // No machine may join this cluster, so requests stay pending until the test approves them.
    request("before", "lost")?;
    let mut remove = Command::new(trireme_binary()?);
    remove.args(["remove", "lost", "--force", "--state-dir"]).arg(cluster.state());
    kubectl::run(remove, "")?.ok()?;
    cluster.kubectl("certificate approve before")?.ok()?;
    poll::until("the signer's attempt", LONG_TIMEOUT, || {
        ensure!(is_signed("before")? || cluster.log("controllers").contains("before system:node:lost was removed"));
        Ok(())
    })?;
    assert!(!is_signed("before")?);

    // The machine joins again, and renews its new certificate.
    fs::remove_file(directory.join("kubelet-lost.crt"))?;
    request("after", "lost")?;
    cluster.kubectl("certificate approve after")?.ok()?;
    cluster.kubectl("wait csr/after --for=jsonpath={.status.certificate} --timeout=120s")?.ok().map(drop)
}

fn signing_request(name: &str, node: &str) -> anyhow::Result<String> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, format!("system:node:{node}"));
    let spec = json!({
        "request": BASE64_STANDARD.encode(params.serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)?.pem()?),
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
        "usages": ["digital signature", "client auth"],
    });
    let version = "certificates.k8s.io/v1";
    Ok(json!({"apiVersion": version, "kind": "CertificateSigningRequest", "metadata": {"name": name}, "spec": spec})
        .to_string())
}
