//! Detects options of the previous `up` that this one omits. They return to their defaults, which is easy to overlook.

use std::{collections::BTreeSet, fs};

use anyhow::bail;
use trireme_cluster::{Spec, rename_stored_flags, spec::ProxyMode};
use trireme_machine::state::{self, StateDir};

/// One option on each line. Values are left out, since they may be secret.
const OPTIONS_FILE: &str = "options";
/// Omitting one of these is an error: with a lower default, the recorder would delete history immediately.
const RETENTION_OPTIONS: [&str; 3] =
    ["--set recorder.retention", "--set recorder.retention-size", "--set recorder.span-retention-size"];

/// Returns a warning if options were omitted, and fails if that would lose data.
pub fn check(state: &StateDir, spec: &Spec) -> anyhow::Result<Option<String>> {
    // The file of an earlier release lacks some options, which the specification has.
    let mut previous = read(state)?;
    if state.root().join(OPTIONS_FILE).exists() {
        previous.extend(state.spec()?.iter().flat_map(specified_options));
    }

    let specified = specified_options(spec);
    let omitted: Vec<&str> = previous.difference(&specified).map(String::as_str).collect();
    if let Some(option) = omitted.iter().find(|option| RETENTION_OPTIONS.contains(option) && spec.recorder) {
        bail!("the previous `up` had `{option}=…`; specify it again, since the default may delete recorded history");
    }
    if omitted.is_empty() {
        return Ok(None);
    }
    let omitted = omitted.join(", ");
    Ok(Some(format!(
        "warning: without --keep-options, these options of the previous `up` return to their defaults: {omitted}"
    )))
}

/// Returns a warning if the first options of a restored cluster omit some of the backup's.
pub fn compare(restored: &Spec, spec: &Spec) -> Option<String> {
    let omitted = Vec::from_iter(&specified_options(restored) - &specified_options(spec));
    let warning = || format!("warning: these options of the backup return to their defaults: {}", omitted.join(", "));
    (!omitted.is_empty()).then(warning)
}

/// Records the options of a run that starts the whole cluster.
pub(crate) fn save(state: &StateDir, spec: &Spec) -> anyhow::Result<()> {
    let mut specified = specified_options(spec);
    if !spec.recorder {
        specified.extend(read(state)?.into_iter().filter(|option| RETENTION_OPTIONS.contains(&option.as_str())));
    }
    state::write_atomically(&state.root().join(OPTIONS_FILE), Vec::from_iter(specified).join("\n").as_bytes())
}

fn read(state: &StateDir) -> anyhow::Result<BTreeSet<String>> {
    let text = state::if_exists(&state.root().join(OPTIONS_FILE), fs::read_to_string)?;
    Ok(rename_stored_flags(&text.unwrap_or_default()).lines().map(str::to_owned).collect())
}

fn specified_options(spec: &Spec) -> BTreeSet<String> {
    let flags = [
        ("backup.schedule", spec.backup.schedule.is_some()),
        ("--controllers", spec.controllers > 1),
        ("--ingress (Traefik stays installed)", spec.ingress),
        ("--gateway-api-crds", spec.gateway_api_crds.is_some()),
        ("--docker-login", spec.docker_login),
        ("--images", spec.images.is_some()),
        ("--registry", spec.registry.is_some()),
        ("--registry-hosts", spec.containerd.registry_hosts.is_some()),
        ("--runtime-handler", spec.containerd.has_runtime_handlers()),
        ("--cgroup-driver", spec.containerd.uses_systemd()),
        ("--loopback-ports", !spec.network.loopback_ports.is_empty()),
        ("--manifests", spec.manifests.is_some()),
        ("--otlp", spec.otlp.is_some()),
        ("--proxy-mode", spec.network.proxy_mode != ProxyMode::default()),
        ("--no-default-storage-class", !spec.default_storage_class),
        ("--no-metrics-server", !spec.metrics_server),
        ("--no-recorder", !spec.recorder),
        ("--no-console", !spec.console),
        ("--container-runtime-endpoint", spec.is_disabled("containerd")),
        ("--cloud-provider", spec.components.has_cloud_provider()),
        ("--disable network", spec.is_disabled("network")),
        ("--disable proxy", spec.is_disabled("proxy")),
        ("--disable dns", spec.is_disabled("dns")),
        ("--disable cloud-controller", spec.is_disabled("cloud-controller") && !spec.components.has_cloud_provider()),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.to_owned());
    flags.chain(spec.set.iter().map(|setting| format!("--set {}.{}", setting.service, setting.flag))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::converge::spec;

    #[test]
    fn omitted_options_warn_and_omitted_retention_fails() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let up = |fields: &str| {
            let warning = check(&state, &spec(fields))?;
            save(&state, &spec(fields)).map(|()| warning.unwrap_or_default())
        };
        assert_eq!(up("controllers: 2, set: [recorder.retention=720h]").unwrap(), "");
        assert!(up("").unwrap_err().to_string().contains("recorder.retention"));
        assert!(up("set: [recorder.retention=168h]").unwrap().ends_with("defaults: --controllers"));
        up("recorder: false").unwrap();
        up("").unwrap_err();
    }

    /// A new field fails this test until `up` remembers it, or warns that it is dropped.
    #[test]
    fn no_field_is_dropped_silently() {
        const REMEMBERED: [&str; 13] = [
            "version",
            "nodes",
            "simulatedNodes",
            "storeMembers",
            "zone",
            "api.port",
            "api.names",
            "api.address",
            "network.ipFamily",
            "network.podCIDR",
            "network.serviceCIDR",
            "network.loadBalancerPool",
            // Its other fields mean nothing without the schedule.
            "backup",
        ];
        let warned = [
            ("controllers", "controllers: 2"),
            ("network.proxyMode", "network: {proxyMode: iptables}"),
            ("network.loopbackPorts", "network: {loopbackPorts: [5432]}"),
            ("otlp", "otlp: 'http://127.0.0.1:4317'"),
            ("defaultStorageClass", "defaultStorageClass: false"),
            ("metricsServer", "metricsServer: false"),
            ("recorder", "recorder: false"),
            ("console", "console: false"),
            ("dockerLogin", "dockerLogin: true"),
            ("images", "images: /images"),
            ("manifests", "manifests: /manifests"),
            ("ingress", "ingress: true"),
            ("gatewayApiCrds", "ingress: true, gatewayApiCrds: /crds"),
            ("registry", "registry: 5000"),
            ("containerd.registryHosts", "containerd: {registryHosts: /hosts}"),
            ("containerd.runtimeHandlers", "containerd: {runtimeHandlers: [kata=io.containerd.kata.v2]}"),
            ("containerd.cgroupDriver", "containerd: {cgroupDriver: systemd}"),
            ("components.disable", "components: {disable: [dns]}"),
            ("components.containerRuntimeEndpoint", "components: {containerRuntimeEndpoint: /run/crio.sock}"),
            ("components.cloudProvider", "components: {cloudProvider: external}"),
            ("set", "set: [dns.v=2]"),
        ];
        for (field, text) in warned {
            assert!(compare(&spec(text), &spec("")).is_some(), "{field}");
        }

        let schema: Value =
            serde_json::from_str(include_str!("../../../../docs/reference/cluster.schema.json")).unwrap();
        let is_known = |field: &str| REMEMBERED.contains(&field) || warned.iter().any(|(name, _)| *name == field);
        for (name, field) in schema["properties"].as_object().unwrap().iter().filter(|(name, _)| !is_known(name)) {
            let section = field["properties"].as_object().unwrap_or_else(|| panic!("{name}"));
            for key in section.keys() {
                assert!(is_known(&format!("{name}.{key}")), "{name}.{key}");
            }
        }
    }
}
