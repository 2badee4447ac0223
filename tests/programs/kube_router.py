"""kube-router, from its manifest for kubeadm, in place of the built-in Pod network."""

import ipaddress
import json
import sysconfig
from pathlib import Path

import oci
from programs import upstream
from programs.cluster import ECHO_IMAGE, CheckError, Cluster, eventually, expect
from programs.images import Images, executable, libraries, tree
from programs.program import Program
from programs.sources import GoModule, tool

MODULE = GoModule("github.com/cloudnativelabs/kube-router/v2", "v2.12.1")

# The Pods of the first checks, and their nodes.
PODS = {"web": "node-1", "friend": "node-2", "stranger": "node-2"}

POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {run: web}}
  ingress: [{from: [{podSelector: {matchLabels: {run: friend}}}]}]
"""


def prepare(images: Images) -> None:
    upstream.prepare(images, "network")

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


def write_cni_configurations(cluster: Cluster) -> None:
    """Gives each node a CNI configuration, which kube-router then keeps and completes."""
    # The conformance tests need host ports and hairpin traffic, which only this manifest's configuration has.
    manifest = (MODULE.directory / "daemonset/kubeadm-kuberouter-all-features-hostport.yaml").read_text()
    configuration = json.loads(manifest.partition("cni-conf.json: |")[2].partition("\n---\n")[0])

    for node in (cluster.directory / "state/nodes").iterdir():
        # Nodes that share this directory reuse a deleted Pod's address at once, while its ARP entry is still valid.
        configuration["plugins"][0]["ipam"]["dataDir"] = str(cluster.directory / "ipam" / node.name)
        (node / "net.d/10-kuberouter.conflist").write_text(json.dumps(configuration))


def install(cluster: Cluster) -> None:
    write_cni_configurations(cluster)
    cluster.apply(MODULE.directory / "daemonset/kubeadm-kuberouter.yaml")
    cluster.wait_for("-n kube-system daemonset kube-router", "{.status.numberReady}", "2")
    cluster.wait_for("nodes", '{.items[*].status.conditions[?(@.type=="Ready")].status}', "True True")


def pods_get_addresses_of_their_node(cluster: Cluster) -> None:
    for name, node in PODS.items():
        overrides = json.dumps({"spec": {"nodeName": node}})
        cluster.kubectl(f"run {name} --image={ECHO_IMAGE} --overrides='{overrides}'")
    cluster.wait_for("pods", "{.items[*].status.phase}", "Running Running Running")

    for name, node in PODS.items():
        network = ipaddress.ip_network(cluster.get(f"node {node}", "{.spec.podCIDR}"))
        address = cluster.get(f"pod {name}", "{.status.podIP}")
        expect(ipaddress.ip_address(address) in network, f"{address} is not in {network}")

    # The first node shares the host's network.
    address = cluster.get("pod web", "{.status.podIP}")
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


def the_network_conformance_tests_pass(cluster: Cluster) -> None:
    tests = [test for test in upstream.pass_list("passed") if test.startswith("[sig-network]")]
    upstream.expect_passes(cluster, tests, processes=5)


PROGRAM = Program(
    MODULE.version,
    prepare,
    install,
    [
        pods_get_addresses_of_their_node,
        a_service_is_reachable_by_name,
        a_network_policy_is_enforced,
        the_network_conformance_tests_pass,
    ],
    options=["--nodes=2", "--disable=network"],
)
