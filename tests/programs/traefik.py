"""Traefik, from examples/traefik, under the conformance tests of the Gateway API."""

import json
import re
from pathlib import Path

from programs import go_tests
from programs.cluster import Cluster, eventually, expect, http_get
from programs.images import Images
from programs.program import Program
from programs.sources import CHECKOUT, GoModule, conda

VERSION = "3.7.1"
# The release that this Traefik is built with.
GATEWAY_API = GoModule("sigs.k8s.io/gateway-api", "v1.5.1")
CONFORMANCE = GoModule("sigs.k8s.io/gateway-api/conformance", GATEWAY_API.version)

PROFILES = ["GATEWAY-HTTP", "GATEWAY-GRPC", "GATEWAY-TLS"]
# If several rules have the same backend, this Traefik applies the backend filters of the last one to all of them.
EXCLUDED_TEST = "HTTPRouteBackendRequestHeaderModifier"
FURTHER_PORTS = [8080, 8443, 8883]

GATEWAY_CLASS = """
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: traefik}
spec: {controllerName: traefik.io/gateway-controller}
"""


def conformance_tests() -> Path:
    return CONFORMANCE.build(".", "conformance.test", test=True)


def prepare(images: Images) -> None:
    images.add_binary(f"docker.io/library/traefik:v{VERSION}", conda("traefik", VERSION) / "traefik", "/traefik")

    # CoreDNS serves only the tests of UDPRoute, which Traefik lacks, but its Pod must be ready.
    echo = CONFORMANCE.build("./echo-basic", "echo-basic")
    for name in set(re.findall(r"image: (\S+)", (CONFORMANCE.directory / "base/manifests.yaml").read_text())):
        images.add_binary(name, echo, "/echo-basic")
    conformance_tests()
    GATEWAY_API.download()


def install(cluster: Cluster) -> None:
    for crd in sorted((GATEWAY_API.directory / "config/crd/standard").glob("*.yaml")):
        cluster.apply(crd, "--server-side")
    cluster.apply(CHECKOUT / "examples/traefik/controller.yaml")
    cluster.apply(GATEWAY_CLASS)
    cluster.wait_for_deployments("traefik")
    cluster.wait_for_condition("gatewayclass traefik", "Accepted")


def an_ingress_is_served(cluster: Cluster) -> None:
    cluster.apply(CHECKOUT / "examples/web.yaml")
    cluster.apply(CHECKOUT / "examples/traefik/ingress.yaml")

    def request() -> None:
        address = cluster.get("ingress web", "{.status.loadBalancer.ingress[0].ip}")
        expect(address, "the Ingress has no address")
        response = http_get(f"http://{address}/")
        expect("web-" in response, response)

    eventually(request)
    cluster.kubectl("delete ingress web")


def configure_for_the_tests(cluster: Cluster) -> None:
    resource = "-n traefik deployment traefik"
    arguments = json.loads(cluster.get(resource, "{.spec.template.spec.containers[0].args}"))

    # A Gateway's listeners must have the ports of Traefik's entry points, and the tests choose the protocols.
    arguments.remove("--entrypoints.websecure.http.tls=true")
    arguments.remove("--entrypoints.traefik.address=:8080")
    arguments.append("--entrypoints.traefik.address=:9000")
    arguments += [f"--entrypoints.p{port}.address=:{port}" for port in FURTHER_PORTS]
    # By default, Traefik reports a route as accepted up to two seconds before it serves it. A test of TLSRoute that
    # connects in between waits for a greeting forever.
    arguments.append("--providers.providersthrottleduration=0s")

    container = {"name": "traefik", "args": arguments, "readinessProbe": {"httpGet": {"port": 9000}}}
    cluster.patch(resource, {"spec": {"template": {"spec": {"containers": [container]}}}}, "strategic")
    ports = [{"name": f"p{port}", "port": port} for port in FURTHER_PORTS]
    cluster.patch("-n traefik service traefik", {"spec": {"ports": ports}}, "strategic")
    cluster.wait_for_deployments("traefik")


def the_gateway_api_conformance_tests_pass(cluster: Cluster) -> None:
    configure_for_the_tests(cluster)

    # The tests read the optional features that Traefik supports from the GatewayClass.
    command = [str(conformance_tests()), "-gateway-class=traefik", f"-conformance-profiles={','.join(PROFILES)}"]
    command.append(f"-skip-tests={EXCLUDED_TEST}")
    log = cluster.logs / "conformance.txt"
    go_tests.expect_success([go_tests.start(command, cluster.directory, cluster.environment, log)])


PROGRAM = Program(f"v{VERSION}", prepare, install, [an_ingress_is_served, the_gateway_api_conformance_tests_pass])
