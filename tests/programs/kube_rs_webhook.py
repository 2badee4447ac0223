"""The admission webhook in kube-rs/webhook.rs, with a certificate from openssl."""

import base64

from programs.cluster import ECHO_IMAGE, Cluster, eventually, expect
from programs.images import Images
from programs.program import Program
from programs.sources import kube_rs_example, locked_version, tool

IMAGE = "trireme.test/kube-rs:1"

SERVER = f"""
apiVersion: v1
kind: Pod
metadata: {{name: webhook, namespace: webhook, labels: {{app: webhook}}}}
spec:
  containers:
    - name: webhook
      image: {IMAGE}
      readinessProbe: {{tcpSocket: {{port: 8443}}, periodSeconds: 1}}
      volumeMounts: [{{name: tls, mountPath: /tls}}]
  volumes: [{{name: tls, secret: {{secretName: tls}}}}]
"""

CONFIGURATION = """
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: kube-rs}
webhooks:
  - name: kube-rs.trireme.test
    admissionReviewVersions: [v1]
    sideEffects: None
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: default}}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE, DELETE], resources: [configmaps, pods]}]
    clientConfig:
      service: {namespace: webhook, name: webhook, path: /mutate}
      caBundle: CA_BUNDLE
"""

ILLEGAL = "{apiVersion: v1, kind: ConfigMap, metadata: {name: illegal, labels: {illegal: 'true'}}}"


def prepare(images: Images) -> None:
    tool("openssl")
    images.add_binary(IMAGE, kube_rs_example(), "/kube-rs", ["webhook"])


def install(cluster: Cluster) -> None:
    ca, key, request, certificate = (cluster.directory / name for name in ["ca.crt", "tls.key", "tls.csr", "tls.crt"])
    ca_key = cluster.directory / "ca.key"
    new_key = ["openssl", "req", "-nodes", "-newkey", "rsa:2048", "-keyout"]
    cluster.run(*new_key, ca_key, "-x509", "-subj", "/CN=ca", "-out", ca)
    cluster.run(*new_key, key, "-subj", "/CN=webhook", "-out", request)
    sign = ["openssl", "x509", "-req", "-CAcreateserial", "-extfile", "/dev/stdin"]
    names = "subjectAltName=DNS:webhook.webhook.svc"
    cluster.run(*sign, "-in", request, "-CA", ca, "-CAkey", ca_key, "-out", certificate, stdin=names)

    cluster.kubectl("create namespace webhook")
    cluster.kubectl(f"-n webhook create secret tls tls --cert={certificate} --key={key}")
    eventually(lambda: cluster.apply(SERVER))
    cluster.kubectl("-n webhook expose pod webhook --port=443 --target-port=8443")
    cluster.wait_for_condition("-n webhook pod webhook", "Ready")
    cluster.apply(CONFIGURATION.replace("CA_BUNDLE", base64.b64encode(ca.read_bytes()).decode()))


def an_object_is_denied(cluster: Cluster) -> None:
    eventually(lambda: cluster.expect_rejection("create --dry-run=server -f -", "`illegal` is not allowed", ILLEGAL))


def an_object_is_patched(cluster: Cluster) -> None:
    label = cluster.kubectl("create configmap plain -o jsonpath={.metadata.labels.admission}")
    expect(label == "modified", f"the label is {label!r}")
    cluster.kubectl("delete configmap plain")


def the_pods_of_a_deployment_are_patched(cluster: Cluster) -> None:
    cluster.kubectl(f"create deployment web --image={ECHO_IMAGE} --replicas=2")
    cluster.wait_for("pods --selector admission=modified", "{.items[*].status.phase}", "Running Running")


PROGRAM = Program(
    locked_version("kube"),
    prepare,
    install,
    [an_object_is_denied, an_object_is_patched, the_pods_of_a_deployment_are_patched],
)
