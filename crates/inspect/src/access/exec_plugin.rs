//! Runs an exec credential plugin. Its arguments, environment and output may be secret and never appear in errors.

use std::io::IsTerminal as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::credentials::Credentials;
use super::kubeconfig::Section;
use crate::manifests;

const API_VERSIONS: [&str; 2] = ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];
/// The cluster extension that is passed to the plugin.
const EXTENSION: &str = "client.authentication.k8s.io/exec";

/// Runs the plugin that a user's `exec` field describes.
pub(super) fn run(plugin: &Section, cluster: &Section) -> anyhow::Result<Credentials> {
    let version = plugin.text("apiVersion")?.unwrap_or_default();
    ensure!(API_VERSIONS.contains(&version.as_str()), "apiVersion must be {}", API_VERSIONS.join(" or "));
    let interactive = is_interactive(plugin)?;
    let mut request = json!({"apiVersion": version, "kind": "ExecCredential", "spec": {"interactive": interactive}});
    if plugin.get("provideClusterInfo")? == Some(true) {
        request["spec"]["cluster"] = cluster_info(cluster)?;
    }
    let (name, path) = plugin.text("command")?.zip(plugin.path("command")?).context("command is not set")?;
    let mut command = if name.contains('/') { Command::new(path) } else { Command::new(&name) };
    command.args(plugin.get::<Vec<String>>("args")?.unwrap_or_default());
    for (variable, entry) in plugin.named_entries("env")? {
        command.env(variable, entry.text("value")?.unwrap_or_default());
    }
    command.env("KUBERNETES_EXEC_INFO", request.to_string()).stderr(Stdio::inherit());
    command.stdin(if interactive { Stdio::inherit() } else { Stdio::null() });
    let hint = plugin.text("installHint")?.map(|hint| format!("\n{hint}")).unwrap_or_default();
    let output = command.output().map_err(|error| anyhow!("cannot run {name}: {error}{hint}"))?;
    ensure!(output.status.success(), "{name} failed ({})", output.status);
    parse_credentials(&output.stdout, &version).with_context(|| format!("invalid output from {name}"))
}

fn is_interactive(plugin: &Section) -> anyhow::Result<bool> {
    let is_terminal = std::io::stdin().is_terminal();
    match plugin.text("interactiveMode")?.as_deref() {
        Some("Never") => Ok(false),
        Some("Always") if !is_terminal => bail!("interactiveMode is Always, but standard input is not a terminal"),
        None | Some("IfAvailable" | "Always") => Ok(is_terminal),
        Some(_) => bail!("interactiveMode must be Never, IfAvailable or Always"),
    }
}

fn cluster_info(cluster: &Section) -> anyhow::Result<Value> {
    let mut info = json!({});
    for key in ["server", "tls-server-name", "insecure-skip-tls-verify", "proxy-url", "disable-compression"] {
        if let Some(value) = cluster.get(key)? {
            info[key] = value;
        }
    }
    if let Some(pem) = cluster.file_or_data("certificate-authority")? {
        info["certificate-authority-data"] = STANDARD.encode(pem).into();
    }
    if let Some((_, entry)) = cluster.named_entries("extensions")?.iter().find(|(name, _)| name == EXTENSION) {
        info["config"] = entry.get("extension")?.unwrap_or_default();
    }
    Ok(info)
}

fn parse_credentials(output: &[u8], version: &str) -> anyhow::Result<Credentials> {
    let response = Section::new(manifests::yaml_document(&manifests::decode(output))?, Path::new(""))?;
    ensure!(response.text("apiVersion")?.is_none_or(|found| found == version), "apiVersion must be {version}");
    let status = response.section("status")?.unwrap_or_default();
    let token = status.text("token")?;
    let certificate = status.text("clientCertificateData")?.map(String::into_bytes);
    ensure!(token.is_some() || certificate.is_some(), "status has neither a token nor a client certificate");
    Ok(Credentials { token, basic: None, certificate, key: status.text("clientKeyData")?.map(String::into_bytes) })
}
