use super::*;
use clap::Parser as _;

/// Every field of 1.37's KubeletConfiguration, each with a value that differs from this kubelet's default.
const EVERY_FIELD: &str = include_str!("every_field.yaml");

fn resolve_with_file(text: &str, flags: &[&str]) -> Result<Config> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config.yaml");
    let header = "kind: KubeletConfiguration\napiVersion: kubelet.config.k8s.io/v1beta1\n";
    std::fs::write(&path, format!("{header}{text}")).unwrap();
    let args = ["x", "--hostname-override=N1", "--config", path.to_str().unwrap()];
    Config::resolve(&Flags::parse_from(args.iter().chain(flags)))
}

#[test]
fn every_field_takes_effect_or_is_reported() {
    for line in EVERY_FIELD.lines().filter(|line| !line.starts_with('#')) {
        let (case, baseline) = line.split_once(" # with ").unwrap_or((line, ""));
        let field = case.split(':').next().unwrap();
        match resolve_with_file(&format!("{case}\n{baseline}\n"), &[]) {
            Err(error) => {
                let error = error.to_string();
                assert!(error.contains(field) && error.contains("is not implemented"), "{case}: {error}");
            }
            Ok(config) if config.warnings.is_empty() => {
                let baseline_config =
                    resolve_with_file(baseline, &[]).map(|config| format!("{config:?}")).unwrap_or_default();
                assert_ne!(format!("{config:?}"), baseline_config, "{field} is silently ignored");
            }
            Ok(Config { warnings, .. }) => {
                let is_explained = |warning: &String| warning.starts_with(field) && warning.contains("has no effect: ");
                assert!(warnings.iter().all(is_explained), "{case}: {warnings:?}");
            }
        }
    }
}

#[test]
fn values_matching_builtin_behavior_are_accepted() {
    let text = "cpuCFSQuota: true\nmemorySwap: {swapBehavior: NoSwap}\nshutdownGracePeriod: 0s\nreadOnlyPort: 0\n\
                podPidsLimit: -1\nauthorization: {mode: Webhook}\nmaxPod: 1\n";
    let config = resolve_with_file(text, &[]).unwrap();
    assert_eq!((config.warnings, config.cgroups.pod_pids_limit), (vec!["unknown field \"maxPod\"".to_owned()], None));
}

#[test]
fn flags_win_over_the_file() {
    let text = "maxPods: 7\nport: 1\ncontainerLogMaxSize: 1Mi\nnodeStatusUpdateFrequency: 3s\npodPidsLimit: 5\n";
    let config = resolve_with_file(text, &["--port=2", "--node-labels=a=b,c=", "--pod-max-pids=6"]).unwrap();
    assert_eq!((config.port, config.max_pods, config.node_name.as_str()), (2, 7, "n1"));
    assert_eq!((config.log_max_bytes, config.status_frequency), (1 << 20, Duration::from_secs(3)));
    assert_eq!((config.node_labels.len(), config.cgroups.pod_pids_limit), (2, Some(6)));
    assert_eq!(config.healthz, (Ipv4Addr::LOCALHOST.into(), 10248));
}

#[test]
fn a_number_may_be_quoted_as_in_earlier_releases() {
    assert_eq!(resolve_with_file("maxPods: \"50\"\n", &[]).unwrap().max_pods, 50);
}

#[test]
fn an_invalid_value_is_reported_with_its_field() {
    for (text, expected) in [
        ("systemReserved: {cpu: 10%}", "systemReserved: failed to parse quantity \"10%\""),
        ("kubeReserved: {gpu: \"1\"}", "kubeReserved: cannot reserve \"gpu\""),
        ("kubeReserved: {memory: -1Mi}", "cannot be negative"),
        ("imagePullCredentialsVerificationPolicy: Sometimes", "imagePullCredentialsVerificationPolicy"),
        ("tlsPrivateKeyFile: /k", "--tls-cert-file"),
        ("evictionSoft: {memory.available: 1Gi}", "must be specified for the soft eviction threshold memory.available"),
        ("evictionHard: {memory: 1Gi}", "evictionHard: unsupported eviction signal memory"),
        ("imageGCHighThresholdPercent: 70", "imageGCLowThresholdPercent"),
        ("imageMaximumGCAge: 1m", "must be greater than imageMinimumGCAge"),
        ("enforceNodeAllocatable: [pods, system]", "\"system\" is not supported"),
        (
            "enforceNodeAllocatable: [system-reserved]",
            "systemReservedCgroup (--system-reserved-cgroup) must be specified",
        ),
        ("enforceNodeAllocatable: [kube-reserved, kube-reserved-compressible]", "cannot be specified together"),
        ("kubeReservedCgroup: /", "must name a cgroup below the root"),
        ("crashLoopBackOff: {maxContainerRestartPeriod: 6m}", "between 1s and 300s"),
        ("registerWithTaints: [{key: a, effect: Never}]", "registerWithTaints"),
        ("memorySwap: {swapBehavior: UnlimitedSwap}", "memorySwap.swapBehavior: UnlimitedSwap"),
        ("oomScoreAdj: 1001", "oomScoreAdj"),
        ("syncFrequency: soon", "syncFrequency"),
    ] {
        let error = resolve_with_file(text, &[]).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
    assert!(Config::resolve(&Flags::parse_from(["x", "--hostname-override", "not_valid"])).is_err());
}

#[test]
fn hard_thresholds_replace_the_defaults_unless_they_are_merged() {
    let signals = |text: &str, flags: &[&str]| -> Vec<&str> {
        resolve_with_file(text, flags).unwrap().thresholds.enabled().map(|(signal, _)| signal.name()).collect()
    };
    let pids = "evictionHard: {pid.available: 1000}\n";
    let merged = format!("{pids}mergeDefaultEvictionSettings: true\n");
    assert_eq!(signals(pids, &[]), ["pid.available"]);
    assert_eq!(signals(&merged, &[]).len(), 6);
    assert_eq!(signals(&merged, &["--shared-disk"]), ["memory.available", "pid.available"]);
    assert!(signals("evictionHard: {}", &[]).is_empty() && signals(pids, &["--eviction-hard="]).is_empty());
}

#[test]
fn the_shared_disk_flag_changes_only_the_default_thresholds() {
    let high = |text: &str, flags: &[&str]| resolve_with_file(text, flags).unwrap().image_gc.high_percent;
    assert_eq!([high("", &[]), high("", &["--shared-disk=false"]), high("", &["--shared-disk=true"])], [85, 85, 100]);
    assert_eq!(high("imageGCHighThresholdPercent: 95", &["--shared-disk"]), 95);
}

#[test]
fn a_reserved_cgroup_is_limited_to_what_its_level_enforces() {
    let text =
        "systemReserved: {cpu: 1m, memory: 1Gi}\nsystemReservedCgroup: /system\nkubeReserved: {cpu: 2m, memory: 2Gi}\n";
    let limited = |levels: &str| -> Vec<String> {
        let flags = [&format!("--enforce-node-allocatable={levels}"), "--kube-reserved-cgroup=kube"];
        let cgroups = resolve_with_file(text, &flags).unwrap().cgroups.reserved_cgroups;
        cgroups.iter().flat_map(|it| it.limits.keys().map(|name| format!("{} {name}", it.path.display()))).collect()
    };
    assert_eq!(limited("pods"), [""; 0]);
    assert_eq!(limited("system-reserved-compressible,kube-reserved"), ["/system cpu", "/kube cpu", "/kube memory"]);
}

#[test]
fn the_settings_of_kind_are_accepted() {
    let text = "address: '::'\nhealthzBindAddress: '::'\nevictionHard: {nodefs.available: 0%}\n\
                featureGates: {KubeletInUserNamespace: true}\nmemorySwap: {swapBehavior: LimitedSwap}\n";
    let config = resolve_with_file(text, &["--node-labels="]).unwrap();
    assert!(config.cgroups.limited_swap && config.warnings.is_empty(), "{:?}", config.warnings);
}

#[test]
fn deprecated_flags_set_their_fields() {
    let flags = Flags::parse_from(["x", "--hostname-override=n1", "--fail-cgroupv1", "--sync-frequency", "3s"]);
    let config = Config::resolve(&flags).unwrap();
    assert_eq!((config.fail_cgroup_v1, config.sync_period), (true, Duration::from_secs(3)));
}

/// The kubelet applies its defaults after parsing, so that its configuration file can override them. The list of
/// released flags therefore lacks them.
#[test]
fn released_defaults_are_kept() {
    let config = Config::resolve(&Flags::parse_from(["kubelet", "--hostname-override=node"])).unwrap();
    macro_rules! describe {
        ($($field:ident)+) => { [$(format!("{}: {:?}", stringify!($field), config.$field)),+] };
    }
    let lines = describe!(
        address cgroup_root cluster_domain healthz lease_seconds log_max_bytes log_max_files max_pods parallel_pulls
        pod_log_dir port pressure_period root_dir runtime_endpoint status_frequency trace_window
    );
    trireme_testkit::released::check("kubelet-defaults", &lines).unwrap();
}
