"""kube-router, from its manifest for kubeadm, in place of the built-in Pod network."""

import ipaddress
import sysconfig
from pathlib import Path

import oci
from programs.cluster import ECHO_IMAGE, CheckError, Cluster, eventually, expect
from programs.images import Images, executable, libraries, tree
from programs.program import Program
from programs.sources import GoModule, tool

MODULE = GoModule("github.com/cloudnativelabs/kube-router/v2", "v2.12.1", toolchain="go1.27.3")

POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {run: web}}
  ingress: [{from: [{podSelector: {matchLabels: {run: friend}}}]}]
"""


def prepare(images: Images) -> None:
    tools = {name: Path(tool(name)) for name in ["sh", "cp", "mv", "ip", "ipset", "conntrack", "xtables-nft-multi"]}
    # iptables loads its extensions at run time.
    extensions = Path("/usr/lib", sysconfig.get_config_var("MULTIARCH"), "xtables")
    entries = [executable(f"/bin/{name}", path) for name, path in tools.items()]
    entries += [*tree(extensions), *libraries([*tools.values(), *extensions.iterdir()])]
    for name in ["iptables", "ip6tables"]:
        entries += [oci.symlink(f"bin/{name}{suffix}", "xtables-nft-multi") for suffix in ["", "-save", "-restore"]]
    entries.append(oci.file("etc/iproute2/rt_tables", b""))
    entries.append(executable("/bin/kube-router", MODULE.build("./cmd/kube-router", "kube-router")))

    # By default, it looks for EC2's metadata service if a Node's provider is AWS.
    command = ["/bin/kube-router", "--disable-source-dest-check=false"]
    images.add("docker.io/cloudnativelabs/kube-router:latest", entries, command, user="0")


def install(cluster: Cluster) -> None:
    cluster.apply(MODULE.directory / "daemonset/kubeadm-kuberouter.yaml")
    cluster.wait_for("-n kube-system daemonset kube-router", "{.status.numberReady}", "1")
    cluster.wait_for("nodes", '{.items[0].status.conditions[?(@.type=="Ready")].status}', "True")


def pods_get_addresses_of_their_node(cluster: Cluster) -> None:
    for name in ["web", "friend", "stranger"]:
        cluster.kubectl(f"run {name} --image={ECHO_IMAGE}")
    cluster.wait_for("pods", "{.items[*].status.phase}", "Running Running Running")

    network = ipaddress.ip_network(cluster.get("nodes", "{.items[0].spec.podCIDR}"))
    for address in cluster.get("pods", "{.items[*].status.podIP}").split():
        expect(ipaddress.ip_address(address) in network, f"{address} is not in {network}")
        expect("kube-bridge" in cluster.run("ip", "route", "get", address), f"{address} is not on kube-bridge")


def is_reachable(cluster: Cluster, client: str) -> bool:
    try:
        return "web" in cluster.kubectl(f"exec {client} -- /echo get web:8080/")
    except CheckError:
        return False


def a_service_is_reachable_by_name(cluster: Cluster) -> None:
    cluster.kubectl("expose pod web --port=8080")
    eventually(lambda: expect(is_reachable(cluster, "stranger"), "the Service does not respond"))


def a_network_policy_is_enforced(cluster: Cluster) -> None:
    cluster.apply(POLICY)
    eventually(lambda: expect(not is_reachable(cluster, "stranger"), "a denied Pod reaches the Service"))
    expect(is_reachable(cluster, "friend"), "an allowed Pod does not reach the Service")

    cluster.kubectl("delete networkpolicy web")
    eventually(lambda: expect(is_reachable(cluster, "stranger"), "the deleted policy still applies"))


PROGRAM = Program(
    MODULE.version,
    prepare,
    install,
    [pods_get_addresses_of_their_node, a_service_is_reachable_by_name, a_network_policy_is_enforced],
    options=["--disable=network"],
)
