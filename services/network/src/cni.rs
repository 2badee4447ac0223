//! Calls CNI plugins for a Pod, from libcni's cached result of its attachment.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::Error;
use crate::system::COMMAND_TIMEOUT;

/// What a plugin is to do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Add,
    /// As for a Pod whose network namespace is gone.
    Del,
}

/// Records of this network: `<network>-<container id>-<interface>`. Another network's name may begin with this one's.
pub(crate) fn records(dir: &Path, network: &str) -> Vec<PathBuf> {
    let matches_network = |name: &str| {
        let rest = name.strip_prefix(network).and_then(|rest| rest.strip_prefix('-'));
        let id = rest.and_then(|rest| rest.split_once('-')).map_or("", |(id, _)| id);
        id.len() == 64 && id.chars().all(|c| c.is_ascii_hexdigit())
    };
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name().to_str().is_some_and(matches_network)).map(|entry| entry.path()).collect()
}

/// The interfaces that the plugins have created. Those in the Pod have a `sandbox`.
pub(crate) fn interfaces(attachment: &Value) -> impl Iterator<Item = &Value> {
    attachment["result"]["interfaces"].as_array().into_iter().flatten()
}

/// The input of one `plugin` of the network's configuration `list`.
pub(crate) fn config(list: &Value, plugin: &Value, attachment: &Value) -> Value {
    let mut config = plugin.clone();
    config["cniVersion"] = list["cniVersion"].clone();
    config["name"] = list["name"].clone();
    config["prevResult"] = attachment["result"].clone();
    if attachment["capabilityArgs"].is_object() {
        config["runtimeConfig"] = attachment["capabilityArgs"].clone();
    }
    config
}

/// Calls the plugin that `config` names.
pub(crate) async fn call(bin_dir: &Path, verb: Verb, attachment: &Value, config: &Value) -> Result<(), Error> {
    let plugin_type = config["type"].as_str().unwrap_or_default();
    let (verb, netns) = match verb {
        Verb::Add => ("ADD", interfaces(attachment).find_map(|interface| interface["sandbox"].as_str())),
        Verb::Del => ("DEL", None),
    };
    let failed = |reason: String| Error::Failed { command: format!("{plugin_type} {verb}"), reason };
    let mut child = Command::new(bin_dir.join(plugin_type))
        .env("CNI_COMMAND", verb)
        .env("CNI_CONTAINERID", attachment["containerId"].as_str().unwrap_or_default())
        .env("CNI_IFNAME", attachment["ifName"].as_str().unwrap_or("eth0"))
        .env("CNI_NETNS", netns.unwrap_or_default())
        .env("CNI_PATH", bin_dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| failed(error.to_string()))?;
    let stdin = child.stdin.take();
    let exchange = async move {
        if let Some(mut stdin) = stdin {
            // A plugin that fails early closes the pipe, and its output has the reason.
            let _ = stdin.write_all(config.to_string().as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = tokio::time::timeout(COMMAND_TIMEOUT, exchange).await;
    let output = output.map_err(|_| failed(format!("timed out after {COMMAND_TIMEOUT:?}")))?;
    let output = output.map_err(|error| failed(error.to_string()))?;
    if output.status.success() { Ok(()) } else { Err(failed(String::from_utf8_lossy(&output.stdout).into_owned())) }
}
