//! Which fields of the specification the command line has set, as opposed to leaving them at their defaults.

use anyhow::Context as _;
use clap::{ArgMatches, Command, parser::ValueSource};
use serde_json::{Map, Value};
use trireme_cluster::Spec;

/// The options that are fields of the specification, with the path of each field.
const FIELDS: [(&str, &[&str]); 28] = [
    ("zone", &["zone"]),
    ("nodes", &["nodes"]),
    ("simulated_nodes", &["simulatedNodes"]),
    ("controllers", &["controllers"]),
    ("store_members", &["storeMembers"]),
    ("api_port", &["api", "port"]),
    ("api_name", &["api", "names"]),
    ("otlp", &["otlp"]),
    ("ip_family", &["network", "ipFamily"]),
    ("proxy_mode", &["network", "proxyMode"]),
    ("loopback_ports", &["network", "loopbackPorts"]),
    ("set", &["set"]),
    ("no_default_storage_class", &["defaultStorageClass"]),
    ("no_metrics_server", &["metricsServer"]),
    ("no_recorder", &["recorder"]),
    ("no_console", &["console"]),
    ("images", &["images"]),
    ("docker_login", &["dockerLogin"]),
    ("manifests", &["manifests"]),
    ("ingress", &["ingress"]),
    ("gateway_api_crds", &["gatewayApiCrds"]),
    ("registry", &["registry"]),
    ("registry_hosts", &["containerd", "registryHosts"]),
    ("runtime_handler", &["containerd", "runtimeHandlers"]),
    ("cgroup_driver", &["containerd", "cgroupDriver"]),
    ("disable", &["components", "disable"]),
    ("container_runtime_endpoint", &["components", "containerRuntimeEndpoint"]),
    ("cloud_provider", &["components", "cloudProvider"]),
];

/// The IDs of the options that are fields of the specification.
pub(super) fn spec_options() -> impl Iterator<Item = &'static str> {
    FIELDS.into_iter().map(|(option, _)| option)
}

/// The [`spec_options`] that are on the command line.
pub(super) struct Given(Vec<&'static str>);

impl Given {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, option: &str) -> bool {
        self.0.contains(&option)
    }

    /// The `previous` specification, in which each given option has its value from `specified`.
    pub(super) fn apply(&self, previous: &Spec, specified: &Spec) -> anyhow::Result<Spec> {
        let mut document = serde_json::to_value(previous)?;
        let source = serde_json::to_value(specified)?;
        for (_, path) in FIELDS.iter().filter(|(option, _)| self.has(option)) {
            let value = path.iter().fold(&source, |section, key| &section[key]);
            *field(&mut document, path)? = value.clone();
        }
        let mut spec = Spec::parse(&document.to_string())?;

        // Each `--set` is an option of its own, which replaces only the same flag.
        spec.set.clone_from(&previous.set);
        spec.set.retain(|old| specified.setting(&old.service, &old.flag).is_none());
        spec.set.extend(specified.set.iter().cloned());
        Ok(spec)
    }
}

/// The field at a path, which is added if it is missing.
fn field<'a>(mut section: &'a mut Value, path: &[&str]) -> anyhow::Result<&'a mut Value> {
    for key in path {
        let fields = section.as_object_mut().with_context(|| format!("{key} is in no section"))?;
        section = fields.entry(*key).or_insert_with(|| Map::new().into());
    }
    Ok(section)
}

impl clap::FromArgMatches for Given {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = spec_options().filter(|option| matches.value_source(option) == Some(ValueSource::CommandLine));
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// It has no options of its own.
impl clap::Args for Given {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
