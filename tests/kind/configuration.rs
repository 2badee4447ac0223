//! The fields of kind's configuration.

use crate::cluster::{Cluster, Release};

const SETTINGS: &str = r#"
networking: {ipFamily: dual, dnsSearch: [example.test]}
featureGates: {ImageVolume: true}
runtimeConfig: {autoscaling/v1: "false"}
containerdConfigPatches:
  - |
    [plugins."io.containerd.grpc.v1.cri"]
    max_concurrent_downloads = 7
kubeadmConfigPatches:
  - '{kind: KubeletConfiguration, maxPods: 42}'
  - '{kind: ClusterConfiguration, apiServer: {extraArgs: {service-node-port-range: 20000-20100}}}'
  - '{kind: ClusterConfiguration, etcd: {local: {extraArgs: {listen-metrics-urls: "http://0.0.0.0:2381"}}}}'
nodes:
  - role: control-plane
    extraPortMappings: [{containerPort: 20080, hostPort: 18080, listenAddress: 127.0.0.1}]
  - role: worker
    labels: {tier: backend}
    extraMounts: [{hostPath: web.yaml, containerPath: /mounted, readOnly: true}]
"#;

fn check_settings(release: Release) -> anyhow::Result<()> {
    let cluster = Cluster::create(release, "set", SETTINGS)?;
    assert_eq!(cluster.run("kubectl get nodes -l tier=backend -o jsonpath={..capacity.pods}")?, "42");
    assert_eq!(cluster.run("kubectl api-versions | grep autoscaling")?, "autoscaling/v2");
    cluster.until("docker exec set-worker containerd config dump", "max_concurrent_downloads = 7")?;
    cluster.until("docker exec set-worker cat /mounted", "kind: Deployment")?;
    let store = "docker exec set-worker curl --silent set-control-plane:2381";
    cluster.until(&format!("{store}/metrics"), "etcd_server_has_leader 1")?;
    cluster.until(&format!("{store}/debug/spans"), "404")?;

    cluster.run("kubectl apply -f web.yaml")?;
    cluster.serves_example()?;
    cluster.until("kubectl exec deployment/web -- /echo cat /etc/resolv.conf", "example.test")?;
    // Docker's DNS server has this name.
    cluster.until("kubectl exec deployment/web -- /echo resolve set-control-plane.", ".")?;
    let patch = "spec: {type: NodePort, ipFamilyPolicy: RequireDualStack, ports: [{port: 80, nodePort: 20080}]}";
    cluster.run(&format!("kubectl patch service web --patch '{patch}'"))?;
    cluster.until("curl --silent --max-time 5 http://127.0.0.1:18080/", "web-")?;
    let ipv6 = cluster.run("kubectl get service web -o 'jsonpath={.spec.clusterIPs[1]}'")?;
    cluster.until(&format!("docker exec set-control-plane curl --silent --max-time 5 'http://[{ipv6}]/'"), "web-")?;

    cluster.run("docker tag debian:trixie-slim example.test/own:1 && kind load docker-image example.test/own:1")?;
    cluster.run("kubectl run own --image=example.test/own:1 --restart=Never -- echo loaded")?;
    cluster.until("kubectl logs own", "loaded")
}

#[test]
fn settings_take_effect() -> anyhow::Result<()> {
    check_settings(Release::Current)
}

#[test]
fn settings_take_effect_with_an_old_kind() -> anyhow::Result<()> {
    check_settings(Release::Old)
}

#[test]
fn another_network_can_replace_the_default_one() -> anyhow::Result<()> {
    let networking = "networking: {disableDefaultCNI: true, kubeProxyMode: nftables}";
    let cluster = Cluster::create(Release::Current, "bare", networking)?;
    cluster.until("kubectl get nodes", "NotReady")?;
    assert_eq!(cluster.run("kubectl get daemonsets -n kube-system -o name")?, "daemonset.apps/kube-proxy");
    let network = r#"{"cniVersion": "1.0.0", "name": "own", "plugins": [{"type": "ptp",
        "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}"#;
    cluster.pipe(network, "docker exec -i bare-control-plane tee /etc/cni/net.d/own.conflist")?;
    cluster.run("kubectl apply -f web.yaml")?;
    cluster.serves_example()
}

#[test]
fn an_ipv6_cluster_serves_the_example() -> anyhow::Result<()> {
    let cluster =
        Cluster::create(Release::Current, "six", "networking: {ipFamily: ipv6, apiServerAddress: 127.0.0.1}")?;
    cluster.run("kubectl apply -f web.yaml")?;
    cluster.serves_example()?;
    cluster.until("trireme history deployment/web", "kubernetes-admin")
}

#[test]
fn kind_shows_why_a_setting_is_rejected() {
    for (patch, name) in [
        ("{kind: KubeProxyConfiguration, mode: ipvs}", "ipvs"),
        ("{kind: ClusterConfiguration, imageRepository: example.test}", "imageRepository"),
        ("{kind: ClusterConfiguration, scheduler: {extraArgs: {no-such-flag: a}}}", "--no-such-flag"),
        ("{kind: KubeletConfiguration, cpuManagerPolicy: static}", "cpuManagerPolicy"),
    ] {
        let created = Cluster::create(Release::Current, "rejected", &format!("kubeadmConfigPatches: ['{patch}']"));
        let output = format!("{:#}", created.err().expect(patch));
        assert!(output.split_once("trireme: ").is_some_and(|(_, reason)| reason.contains(name)), "{output}");
    }
}
