//! The options of a node's containerd, and its configuration file.

use std::{
    path::{Path, PathBuf},
    str::FromStr,
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Where containerd 2 looks for registry configuration by default; 1.x has no default.
const REGISTRY_DIRECTORIES: [&str; 2] = ["/etc/containerd/certs.d", "/etc/docker/certs.d"];

/// The options of the nodes' containerd.
#[derive(clap::Args, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Containerd {
    /// Directory of registry mirrors and CAs, laid out as containerd's certs.d: HOST/hosts.toml or HOST/ca.crt
    /// [default: /etc/containerd/certs.d, then /etc/docker/certs.d].
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry_hosts: Option<PathBuf>,
    /// Additional RuntimeClass handler, such as kata=io.containerd.kata.v2. Repeatable.
    #[arg(long, value_name = "NAME=TYPE")]
    #[serde(rename = "runtimeHandlers")]
    #[cfg_attr(
        test,
        schemars(description = "Additional RuntimeClass handlers, such as `kata=io.containerd.kata.v2`.")
    )]
    runtime_handler: Vec<Handler>,
    /// Cgroup driver of containerd and the kubelet. Run `trireme down` before changing it.
    #[arg(long, value_name = "DRIVER", value_enum, default_value_t)]
    pub(crate) cgroup_driver: CgroupDriver,
}

/// How a node's cgroups are created.
#[derive(clap::ValueEnum, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum CgroupDriver {
    /// As directories in /sys/fs/cgroup.
    #[default]
    Cgroupfs,
    /// As systemd slices and scopes; the host must run systemd.
    Systemd,
}

impl CgroupDriver {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Cgroupfs => "cgroupfs",
            Self::Systemd => "systemd",
        }
    }
}

/// A runtime handler: its name in RuntimeClasses, and containerd's name for its shim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
struct Handler {
    name: String,
    shim: String,
}

impl FromStr for Handler {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let usage = || "expected NAME=TYPE, such as kata=io.containerd.kata.v2".to_owned();
        let (name, shim) = text.split_once('=').ok_or_else(usage)?;
        // The name is a DNS label in a RuntimeClass, and both are quoted in the configuration.
        let is_label = name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
        let is_type = shim.chars().all(|c| c.is_ascii_alphanumeric() || ".-_/".contains(c));
        if name.is_empty() || shim.is_empty() || !is_label || !is_type {
            return Err(usage());
        }
        if name == "runc" {
            return Err("the runc handler is built in".to_owned());
        }
        Ok(Self { name: name.to_owned(), shim: shim.to_owned() })
    }
}

impl TryFrom<String> for Handler {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Handler> for String {
    fn from(Handler { name, shim }: Handler) -> Self {
        format!("{name}={shim}")
    }
}

impl Containerd {
    /// Whether there are additional RuntimeClass handlers.
    #[must_use]
    pub fn has_runtime_handlers(&self) -> bool {
        !self.runtime_handler.is_empty()
    }

    /// The directories that containerd searches for a registry's configuration.
    #[must_use]
    pub fn registry_directories(&self) -> Vec<PathBuf> {
        match &self.registry_hosts {
            Some(list) => std::env::split_paths(list).collect(),
            None => REGISTRY_DIRECTORIES.map(PathBuf::from).into(),
        }
    }

    /// Whether the cgroups are systemd's slices and scopes.
    #[must_use]
    pub fn uses_systemd(&self) -> bool {
        self.cgroup_driver == CgroupDriver::Systemd
    }

    /// Whether an option is set that only the built-in containerd reads.
    pub(crate) fn has_own_options(&self) -> bool {
        self.registry_hosts.is_some() || !self.runtime_handler.is_empty()
    }

    /// The arguments that reproduce these options in any working directory.
    ///
    /// # Errors
    /// As for [`Self::registry_path`].
    pub fn to_arguments(&self) -> anyhow::Result<Vec<String>> {
        let mut arguments = vec![format!("--cgroup-driver={}", self.cgroup_driver.name())];
        if self.registry_hosts.is_some() {
            arguments.push(format!("--registry-hosts={}", self.registry_path()?.display()));
        }
        let handlers = self.runtime_handler.iter();
        arguments.extend(handlers.map(|Handler { name, shim }| format!("--runtime-handler={name}={shim}")));
        Ok(arguments)
    }

    /// The registry directories as one list of absolute paths.
    ///
    /// # Errors
    /// A path is empty.
    pub fn registry_path(&self) -> anyhow::Result<PathBuf> {
        let directories: Result<Vec<_>, _> = self.registry_directories().iter().map(std::path::absolute).collect();
        Ok(std::env::join_paths(directories.context("--registry-hosts")?).context("--registry-hosts")?.into())
    }

    /// The part of the configuration that depends on the options.
    fn extra_configuration(&self) -> anyhow::Result<String> {
        let path = toml_string(&self.registry_path()?)?;
        let mut text = format!("\n[plugins.\"io.containerd.grpc.v1.cri\".registry]\nconfig_path = {path}\n");
        if self.uses_systemd() {
            text +=
                "\n[plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.runc.options]\nSystemdCgroup = true\n";
        }
        for Handler { name, shim } in &self.runtime_handler {
            let table = format!("plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.\"{name}\"");
            anyhow::ensure!(!text.contains(&format!("[{table}]")), "--runtime-handler names {name} twice");
            text += &format!("\n[{table}]\nruntime_type = \"{shim}\"\n");
        }
        Ok(text)
    }

    /// The name and contents of the configuration file. The name depends on the options, so that changing one changes
    /// containerd's arguments and restarts it.
    pub(crate) fn configuration(&self, node: &Node<'_>) -> anyhow::Result<(String, String)> {
        let extra = self.extra_configuration()?;
        let name = match extra == Self::default().extra_configuration()? {
            true => "config.toml".to_owned(),
            false => {
                let digest = Sha256::digest(extra.as_bytes());
                format!("config-{}.toml", digest.iter().take(3).map(|b| format!("{b:02x}")).collect::<String>())
            }
        };
        Ok((name, node.configuration()? + &extra))
    }
}

/// The paths and host capabilities of a node's containerd.
pub(crate) struct Node<'a> {
    /// Images and containers.
    pub(crate) root: &'a Path,
    /// The CRI socket. containerd's state directory is next to it.
    pub(crate) socket: &'a Path,
    /// The CNI configuration.
    pub(crate) cni: &'a Path,
    /// The port of the streaming server for `exec` and similar requests.
    pub(crate) stream_port: u16,
    /// The CNI binaries.
    pub(crate) cni_plugins: &'a Path,
    /// Use AppArmor if containerd finds it on the host.
    pub(crate) apparmor: bool,
    /// overlayfs works below `root`.
    pub(crate) overlay: bool,
    /// Negative OOM scores are permitted.
    pub(crate) can_lower_oom_score: bool,
}

/// A path as a TOML basic string, which has JSON's escapes but also forbids a literal DEL.
fn toml_string(path: &Path) -> anyhow::Result<String> {
    Ok(serde_json::to_string(path).with_context(|| path.display().to_string())?.replace('\x7f', "\\u007f"))
}

impl Node<'_> {
    /// Format 2, which containerd 1.6 and 1.7 read and 2.x migrates. Each ignores the settings that it does not know.
    fn configuration(&self) -> anyhow::Result<String> {
        Ok(format!(
            r#"version = 2
root = {root}
state = {state}
oom_score = {oom_score}
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.tracing.processor.v1.otlp", "io.containerd.internal.v1.tracing", "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.zfs", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.devmapper"]

[grpc]
address = {socket}

[ttrpc]
address = {ttrpc}

# Every containerd on the host would claim the same NRI socket.
[plugins."io.containerd.nri.v1.nri"]
disable = true

# Pull as 1.x does, without the transfer service, which has separate snapshotter and registry settings.
[plugins."io.containerd.cri.v1.images"]
use_local_image_pull = true

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "trireme.local/pause:1"
disable_apparmor = {disable_apparmor}
restrict_oom_score_adj = {restrict_oom_score}
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
enable_cdi = true
image_pull_progress_timeout = "5m0s"
stream_server_address = "127.0.0.1"
stream_server_port = "{stream_port}"

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = {cni_plugins}
conf_dir = {cni}

[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "{snapshotter}"
default_runtime_name = "runc"

[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
"#,
            root = toml_string(self.root)?,
            state = toml_string(&self.socket.with_extension(""))?,
            socket = toml_string(self.socket)?,
            ttrpc = toml_string(&self.socket.with_added_extension("ttrpc"))?,
            stream_port = self.stream_port,
            cni = toml_string(self.cni)?,
            cni_plugins = toml_string(self.cni_plugins)?,
            disable_apparmor = !self.apparmor,
            restrict_oom_score = !self.can_lower_oom_score,
            oom_score = if self.can_lower_oom_score { -999 } else { 0 },
            snapshotter = if self.overlay { "overlayfs" } else { "native" },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configuration(containerd: &Containerd) -> (String, String) {
        let [root, socket, cni] = ["/n/root", "/run/c.sock", "/n/cni"].map(Path::new);
        let node = Node {
            root,
            socket,
            cni,
            cni_plugins: cni,
            stream_port: 10_011,
            apparmor: true,
            overlay: true,
            can_lower_oom_score: true,
        };
        containerd.configuration(&node).unwrap()
    }

    #[test]
    fn a_capable_host_gets_apparmor_and_oom_protection() {
        let (_, text) = configuration(&Containerd::default());
        for setting in ["disable_apparmor = false", "restrict_oom_score_adj = false", "oom_score = -999"] {
            assert!(text.lines().any(|line| line == setting), "{setting}: {text}");
        }
    }

    #[test]
    fn the_systemd_driver_is_passed_to_runc() {
        let (name, text) = configuration(&Containerd { cgroup_driver: CgroupDriver::Systemd, ..Containerd::default() });
        assert!(name != "config.toml" && text.ends_with("runc.options]\nSystemdCgroup = true\n"), "{name}: {text}");
    }

    #[test]
    fn paths_are_escaped() {
        assert_eq!(toml_string(Path::new("/a\"b\\c\n\x7f")).unwrap(), r#""/a\"b\\c\n\u007f""#);
    }

    #[test]
    fn options_are_appended_and_change_the_file_name() {
        let (default_name, base) = configuration(&Containerd::default());
        assert_eq!(default_name, "config.toml");
        assert!(base.contains("conf_dir = \"/n/cni\"") && base.contains("state = \"/run/c\""), "{base}");
        let options = Containerd {
            registry_hosts: Some("/etc/containerd/certs.d".into()),
            runtime_handler: vec!["kata=io.containerd.kata.v2".parse().unwrap()],
            ..Containerd::default()
        };
        let (name, text) = configuration(&options);
        assert_ne!(name, default_name);
        let extra = text
            .strip_prefix(base.strip_suffix(&Containerd::default().extra_configuration().unwrap()).unwrap())
            .unwrap();
        assert_eq!(
            extra,
            r#"
[plugins."io.containerd.grpc.v1.cri".registry]
config_path = "/etc/containerd/certs.d"

[plugins."io.containerd.grpc.v1.cri".containerd.runtimes."kata"]
runtime_type = "io.containerd.kata.v2"
"#
        );
        assert_ne!(
            configuration(&Containerd { registry_hosts: None, ..options }).0,
            name,
            "different options must produce a different file name"
        );
    }

    #[test]
    fn invalid_handlers_are_rejected() {
        for text in ["kata", "=io.containerd.kata.v2", "kata=", "Kata=x", "a\"b=x", "kata=x\"", "runc=x"] {
            assert!(text.parse::<Handler>().is_err(), "{text}");
        }
    }
}
