"""What `try` and live forks predict, and what they admit that they cannot know."""

import asyncio
import json
import ssl
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from mcp import Client, StdioServerParameters

from support import BINARY, CONFIG_MAPS, DEFAULT, POD, TOOLS, create, kubectl, run, service_account, until

CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def predict(cluster, **arguments):
    async def main():
        server = StdioServerParameters(command=str(BINARY), args=["mcp", "--kubeconfig", str(cluster.kubeconfig)])
        async with Client(server) as client:
            return (await client.call_tool("try", arguments)).content[0].text

    return asyncio.run(main())


def fork(cluster, arguments):
    done = run(cluster, BINARY, "fork", *arguments.replace("kubectl", str(TOOLS / "kubectl")).split())
    return done.stdout + done.stderr


@pytest.fixture
def web(trireme):
    create(trireme, CONFIG_MAPS, "conf", data={"A": "b"})
    create(trireme, f"{DEFAULT}/persistentvolumeclaims", "data", spec=CLAIM)
    kubectl(trireme, "create priorityclass high --value=5")
    containers = [{**POD["containers"][0], "envFrom": [{"configMapRef": {"name": "conf"}}]}]
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    pod = {"containers": containers, "volumes": volumes, "priorityClassName": "high"}
    labels = {"app": "web"}
    spec = {
        "replicas": 3,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    create(trireme, "/apis/apps/v1/namespaces/default/deployments", "web", spec=spec)
    kubectl(trireme, "rollout status deployment/web --timeout=60s")
    return trireme


def test_a_rollout_is_followed_through_its_waits(web):
    patch = {"spec": {"minReadySeconds": 30, "template": {"metadata": {"labels": {"v": "2"}}}}}
    answer = predict(web, object="deploy/web", patch=patch)
    assert "3 desired, 3 up to date, 3 Ready" in answer and "Not finished" not in answer, answer
    assert "unknown here" not in answer


def test_an_autoscaler_restores_its_minimum(web):
    kubectl(web, "autoscale deployment/web --min=3 --max=5")
    answer = predict(web, object="deploy/web", patch={"spec": {"replicas": 1}})
    assert "3 desired, 3 up to date, 3 Ready" in answer, answer
    assert "the metrics of the HorizontalPodAutoscaler default/web" in answer


def test_the_user_of_a_deleted_config_map_is_named(web):
    assert "Deployment default/web: the ConfigMap conf does not exist" in predict(web, delete=["configmap/conf"])


def test_a_viewer_gets_the_same_result_and_learns_what_is_unknown(web, tmp_path):
    viewer = service_account(web, "viewer", tmp_path, role="view")
    until(lambda: kubectl(viewer, "get pods"))
    answer = predict(viewer, object="deploy/web", patch={"spec": {"replicas": 5}})
    assert "5 desired, 5 up to date, 5 Ready" in answer and " fault" not in answer, answer
    assert "nodes: whether the new Pods fit" in answer


def test_a_fork_warns_of_how_it_may_mislead(trireme):
    create(trireme, f"{DEFAULT}/secrets", "release", type="helm.sh/release.v1")
    warnings = fork(trireme, "--live -n default -- true")
    assert "more free capacity" in warnings and "--secret-values" in warnings
    kubectl(trireme, "create rolebinding dev --clusterrole=edit --user=dev")
    until(lambda: kubectl(trireme, "get serviceaccounts --as=dev"))
    assert "Nodes are stand-ins" in fork(trireme, "--live --as=dev -n default -- kubectl get node/node-1")


def test_a_self_signed_server_and_a_client_certificate_of_version_1_are_accepted(trireme, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    new_key = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for command in [
        f"{new_key} -x509 -subj /CN=server -addext subjectAltName=IP:127.0.0.1 -keyout key -out crt",
        f"{new_key} -subj /CN=ann -keyout ann.key -out ann.csr",
        "openssl x509 -req -in ann.csr -CA crt -CAkey key -out ann.crt",
    ]:
        run(trireme, *command.split())
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile="crt")
    tls.load_cert_chain("crt", "key")
    tls.verify_mode = ssl.CERT_REQUIRED
    # Python checks strictly by default, which refuses a certificate of version 1.
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    with ThreadingHTTPServer(("127.0.0.1", 0), SimpleHTTPRequestHandler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cluster = {"server": f"https://127.0.0.1:{server.server_port}", "certificate-authority": "crt"}
        for key, expected in [("ann.key", "404"), ("key", "the key does not match the certificate")]:
            config = {
                "current-context": "c",
                "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
                "clusters": [{"name": "c", "cluster": cluster}],
                "users": [{"name": "u", "user": {"client-certificate": "ann.crt", "client-key": key}}],
            }
            (tmp_path / "config").write_text(json.dumps(config))
            assert expected in run(trireme, BINARY, "fork", "--kubeconfig=config", "--", "true", check=False).stderr
        server.shutdown()
