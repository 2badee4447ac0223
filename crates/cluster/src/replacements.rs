//! The built-in components that another project's replace.

use std::path::{Path, PathBuf};

use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};

/// Which built-in components do not run, and what takes their place.
#[derive(clap::Args, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Replacements {
    /// Do not run these components (comma-separated), so that others can take their place.
    #[arg(long, value_name = "COMPONENTS", value_delimiter = ',')]
    #[cfg_attr(test, schemars(description = "The components that do not run, so that others can take their place."))]
    disable: Vec<Replaceable>,
    /// Use this running CRI runtime instead of starting containerd, such as unix:///run/crio/crio.sock.
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    container_runtime_endpoint: Option<Endpoint>,
    /// Leave the initialization of Nodes and load balancers to a provider's own cloud controller manager.
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cloud_provider: Option<CloudProvider>,
}

#[derive(clap::ValueEnum, Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
enum Replaceable {
    Network,
    Proxy,
    Dns,
    CloudController,
    // Compose cannot leave out a flag whose variable is unset.
    #[value(name = "", hide = true)]
    #[serde(rename = "")]
    #[cfg_attr(test, schemars(skip))]
    Nothing,
}

#[derive(clap::ValueEnum, Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
enum CloudProvider {
    External,
}

/// The socket of a runtime.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
struct Endpoint(PathBuf);

impl std::str::FromStr for Endpoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let path = Path::new(text.strip_prefix("unix://").unwrap_or(text));
        path.is_absolute().then(|| Self(path.to_owned())).ok_or("expected unix:// and the absolute path of a socket")
    }
}

impl TryFrom<String> for Endpoint {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Endpoint> for String {
    fn from(Endpoint(path): Endpoint) -> Self {
        format!("unix://{}", path.display())
    }
}

impl Replacements {
    /// Whether the built-in component of this name does not run.
    #[must_use]
    pub fn replaces(&self, component: &str) -> bool {
        Replaceable::from_str(component, false).is_ok_and(|component| self.disable.contains(&component))
            || component == "containerd" && self.container_runtime_endpoint.is_some()
            || component == "cloud-controller" && self.has_cloud_provider()
    }

    /// The socket of the external runtime.
    #[must_use]
    pub fn runtime_socket(&self) -> Option<&Path> {
        self.container_runtime_endpoint.as_ref().map(|Endpoint(path)| path.as_path())
    }

    /// Whether new Nodes wait for a provider's own cloud controller manager.
    #[must_use]
    pub fn has_cloud_provider(&self) -> bool {
        self.cloud_provider.is_some()
    }

    /// Whether the built-in images run before the user has installed anything.
    #[must_use]
    pub fn can_run_examples(&self) -> bool {
        !self.replaces("network") && !self.replaces("containerd") && !self.has_cloud_provider()
    }

    /// These choices of one machine, with those that the cluster has made for all.
    #[must_use]
    pub fn inherit(mut self, cluster: &Self) -> Self {
        let missing = Vec::from_iter(cluster.disable.iter().filter(|component| !self.disable.contains(component)));
        self.disable.extend(missing);
        self.cloud_provider = self.cloud_provider.or(cluster.cloud_provider);
        self
    }

    /// The arguments that reproduce these options.
    #[must_use]
    pub fn to_arguments(&self) -> Vec<String> {
        let disabled = self.disable.iter().filter_map(|component| component.to_possible_value());
        let disabled = disabled.map(|component| format!("--disable={}", component.get_name()));
        let runtime = self.container_runtime_endpoint.clone().map(String::from);
        let runtime = runtime.map(|endpoint| format!("--container-runtime-endpoint={endpoint}"));
        disabled.chain(runtime).chain(self.cloud_provider.map(|_| "--cloud-provider=external".to_owned())).collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    fn parse(arguments: &[impl AsRef<str>]) -> Result<Replacements, clap::Error> {
        let command = Replacements::augment_args(clap::Command::new("up").no_binary_name(true));
        Replacements::from_arg_matches(&command.try_get_matches_from(arguments.iter().map(AsRef::as_ref))?)
    }

    #[test]
    fn a_machine_inherits_everything_but_the_runtime() {
        let flags = ["--disable=network,dns", "--cloud-provider=external", "--container-runtime-endpoint=/run/a.sock"];
        let cluster = parse(&flags).unwrap();
        assert_eq!(parse(&cluster.to_arguments()).unwrap(), cluster);
        let node = parse(&["--disable=proxy"]).unwrap().inherit(&cluster);
        let replaced = crate::COMPONENTS.iter().map(|component| component.name).filter(|name| node.replaces(name));
        assert_eq!(Vec::from_iter(replaced), ["network", "proxy", "dns", "cloud-controller"]);
    }

    #[test]
    fn unknown_values_are_rejected_and_an_empty_list_is_not() {
        for flag in ["--disable=kubelet", "--cloud-provider=aws", "--container-runtime-endpoint=tcp://a:1"] {
            assert!(parse(&[flag]).is_err(), "{flag}");
        }
        assert!(parse(&["--disable="]).unwrap().can_run_examples());
    }
}
