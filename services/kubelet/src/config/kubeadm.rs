//! The flags and configuration file that kubeadm 1.37 and its packages pass to the kubelet.

use super::{Config, Flags};
use clap::Parser as _;
use std::path::Path;
use std::time::Duration;

/// `/var/lib/kubelet/config.yaml`. kubeadm writes unset durations as zero.
const FILE: &str = r#"
apiVersion: kubelet.config.k8s.io/v1beta1
authentication:
  anonymous:
    enabled: false
  webhook:
    cacheTTL: 0s
    enabled: true
  x509:
    clientCAFile: /etc/kubernetes/pki/ca.crt
authorization:
  mode: Webhook
  webhook:
    cacheAuthorizedTTL: 0s
    cacheUnauthorizedTTL: 0s
cgroupDriver: systemd
clusterDNS:
- 10.96.0.10
clusterDomain: cluster.local
containerRuntimeEndpoint: ""
cpuManagerReconcilePeriod: 0s
crashLoopBackOff: {}
evictionPressureTransitionPeriod: 0s
fileCheckFrequency: 0s
healthzBindAddress: 127.0.0.1
healthzPort: 10248
httpCheckFrequency: 0s
imageMaximumGCAge: 0s
imageMinimumGCAge: 0s
kind: KubeletConfiguration
logging:
  flushFrequency: 0
  options:
    json:
      infoBufferSize: "0"
    text:
      infoBufferSize: "0"
  verbosity: 0
memorySwap: {}
nodeStatusReportFrequency: 0s
nodeStatusUpdateFrequency: 0s
resolvConf: /run/systemd/resolve/resolv.conf
rotateCertificates: true
runtimeRequestTimeout: 0s
shutdownGracePeriod: 0s
shutdownGracePeriodCriticalPods: 0s
staticPodPath: /etc/kubernetes/manifests
streamingConnectionIdleTimeout: 0s
syncFrequency: 0s
volumeStatsAggPeriod: 0s
"#;

#[test]
fn kubeadm_flags_and_file_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config.yaml");
    std::fs::write(&path, FILE).unwrap();
    let flags = Flags::parse_from([
        "kubelet",
        "--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf",
        "--kubeconfig=/etc/kubernetes/kubelet.conf",
        &format!("--config={}", path.display()),
        "--hostname-override=n1",
        "--register-with-taints=node-role.kubernetes.io/control-plane:NoSchedule",
    ]);
    let config = Config::resolve(&flags).unwrap();
    assert_eq!(config.status_frequency, Duration::from_secs(10), "zero selects upstream's default");
    assert_eq!(config.runtime_endpoint, "unix:///run/containerd/containerd.sock", "empty selects the default");
    assert_eq!(config.bootstrap_kubeconfig.as_deref(), Some(Path::new("/etc/kubernetes/bootstrap-kubelet.conf")));
    assert_eq!(config.client_ca.as_deref(), Some(Path::new("/etc/kubernetes/pki/ca.crt")));
    assert_eq!(config.manifests.as_deref(), Some(Path::new("/etc/kubernetes/manifests")));
    assert!(config.rotate_certificates && config.warnings.is_empty(), "{:?}", config.warnings);
    assert_eq!((config.cluster_dns, config.taints.len()), (vec!["10.96.0.10".to_owned()], 1));
}
