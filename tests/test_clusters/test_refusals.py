"""The refusals and limits that the guides promise, as far as a test server can show them."""

import asyncio
import base64
import json
import shutil
import socket
import sys
from datetime import UTC, datetime, timedelta

import pytest
from mcp import Client, StdioServerParameters

import trireme as package
from support import (
    BINARY,
    CONFIG_MAPS,
    DEFAULT,
    POD,
    TOOLS,
    WIDGETS,
    create,
    kubectl,
    names,
    run,
    service_account,
    until,
)
from trireme.cluster import API

NODES = "/api/v1/nodes"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/{}/leases"
SIGNING_REQUESTS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
CREATE_TOKEN = ["token", "create", "--address=192.0.2.1"]
KEEPS_AN_ASYNCHRONOUS_CLIENT = """
import asyncio
from kubernetes.aio import client, config

async def connect():
    await config.load_kube_config()
    return client.ApiClient()

API = asyncio.run(connect())

def test_it(trireme):
    pass
"""


def refusal(cluster, *arguments):
    done = run(cluster, BINARY, *arguments, check=False)
    assert done.returncode != 0, done.stdout
    return done.stderr


def create_token(cluster):
    until(lambda: cluster.request("GET", "/api/v1/namespaces/kube-public/configmaps/kube-root-ca.crt"))
    run(cluster, BINARY, *CREATE_TOKEN, "--kubeconfig", cluster.kubeconfig)


def add_real_node(cluster):
    """A Node counts as real if it has a Lease and is not simulated."""
    create(cluster, NODES, "real")
    create(cluster, LEASES.format("kube-node-lease"), "real")


def manifest(version, kind, name, **fields):
    metadata = {"name": name, "uid": name, "creationTimestamp": "2020-01-01T00:00:00Z", **fields.pop("metadata", {})}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def fork_of(directory, *objects):
    """Forks a dump with these objects."""
    (directory / "objects").mkdir()
    (directory / "objects/all.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
    return package.fork("--dump", str(directory))


def connect(cluster):
    return Client(StdioServerParameters(command=str(BINARY), args=["mcp", "--kubeconfig", str(cluster.kubeconfig)]))


def answers(cluster, *calls):
    """The text that `trireme mcp` returns for each pair of a tool and its arguments."""

    async def main():
        async with connect(cluster) as client:
            return [(await client.call_tool(*call)).content[0].text for call in calls]

    return asyncio.run(main())


def test_backup_and_restore_reject_options_that_cannot_work(trireme, tmp_path):
    file = tmp_path / "backup"
    pki = f"--pki-dir={tmp_path}/pki"
    server = kubectl(trireme, "config view --output jsonpath={..server}")
    for flag in ["--volumes", "--history"]:
        assert f"'{flag}' cannot be used with" in refusal(trireme, "backup", file, flag, "--endpoints", server, pki)
    for flags in [[pki, f"--data-dirs={tmp_path}/a,{tmp_path}/b"], [f"--state-dir={tmp_path}", "--store-members=2"]]:
        assert "1, 3 or 5" in refusal(trireme, "restore", file, *flags)


def test_a_join_token_lasts_a_day_and_needs_a_node_on_the_hosts_network(trireme, tmp_path):
    create_token(trireme)
    expiry = run(trireme, BINARY, "token", "list", "--kubeconfig", trireme.kubeconfig).stdout.split()[-1]
    assert timedelta(hours=23) < datetime.fromisoformat(expiry) - datetime.now(UTC) <= timedelta(hours=24)

    shutil.copy(trireme.kubeconfig, tmp_path / "kubeconfig")
    for nodes in [{}, {"1": False}]:
        instance = {"version": 1, "id": "0", "network": [10, 200, 0], "store_members": 1, "nodes": nodes}
        (tmp_path / "instance.json").write_text(json.dumps(instance))
        assert "whose node-1 uses the host's network" in refusal(trireme, *CREATE_TOKEN, "--state-dir", tmp_path)


def test_a_serving_certificate_for_an_endpoint_of_the_api_stays_pending(trireme, tmp_path):
    addresses = {"endpoint": "192.0.2.1", "own": "192.0.2.2"}
    # This lets the controller approve. A test server has no Node authorizer, so the node is in system:masters.
    create_token(trireme)
    slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
    create(trireme, slices, "kubernetes", addressType="IPv4", endpoints=[{"addresses": [addresses["endpoint"]]}])
    reported = [{"type": "InternalIP", "address": address} for address in addresses.values()]
    create(trireme, NODES, "a", status={"addresses": reported})
    openssl = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for name, address in addresses.items():
        subject = ["-subj", "/O=system:nodes/CN=system:node:a", "-addext", f"subjectAltName=IP:{address}"]
        pem = run(trireme, *openssl.split(), "-keyout", tmp_path / name, *subject).stdout
        spec = {"signerName": "kubernetes.io/kubelet-serving", "usages": ["digital signature", "server auth"]}
        spec["request"] = base64.b64encode(pem.encode()).decode()
        request = json.dumps(manifest("certificates.k8s.io/v1", "CertificateSigningRequest", name, spec=spec))
        kubectl(trireme, "create --validate=false --as=system:node:a --as-group=system:masters -f -", stdin=request)
    kubectl(trireme, "wait csr/own --for=condition=Approved --timeout=20s")
    assert not trireme.request("GET", f"{SIGNING_REQUESTS}/endpoint").get("status", {}).get("conditions")


def test_an_asynchronous_client_from_an_import_stops_the_run(trireme, tmp_path):
    (tmp_path / "test_it.py").write_text(KEEPS_AN_ASYNCHRONOUS_CLIENT)
    done = run(trireme, sys.executable, "-B", "-m", "pytest", "-p", "trireme.fixtures", tmp_path, check=False)
    assert "a client of kubernetes.aio was created before" in done.stdout, done.stdout + done.stderr


def test_checkpoints_faults_and_the_clock_need_their_flags():
    with package.server("--apiserver-flag=enable-checkpoints=false") as cluster:
        assert "--enable-checkpoints" in refusal(cluster, "test", "checkpoint", "a")
        assert "--enable-test-clock" in refusal(cluster, "test", "advance", "1h")
        with pytest.raises(package.ApiError, match="404"):
            cluster.request("GET", f"{API}/faults")
        assert "--live" in refusal(cluster, "fork", "--clock", "--", "true")


def test_the_size_of_all_checkpoints_is_limited(trireme):
    trireme.checkpoint("large")
    trireme.request("PATCH", f"{API}/checkpoints/large/status", {"status": {"bytes": 256 << 20}})
    with pytest.raises(package.ApiError, match="all checkpoints together may have 256 MiB"):
        trireme.checkpoint("another")
    assert "another" not in names(trireme, f"{API}/checkpoints")


def test_a_reset_leaves_leaders_join_tokens_and_the_objects_of_a_real_node():
    attachment = {"attacher": "example.test", "nodeName": "real", "source": {"persistentVolumeName": "a"}}
    devices = {"driver": "example.test", "nodeName": "real", "pool": {"name": "a", "resourceSliceCount": 1}}
    kept = [
        (LEASES.format("kube-system"), "newer", {}),
        (LEASES.format("kube-node-lease"), "newer", {}),
        ("/api/v1/namespaces/kube-system/secrets", "bootstrap-token-abcdef", {}),
        ("/api/v1/namespaces/kube-public/configmaps", "cluster-info", {}),
        ("/apis/storage.k8s.io/v1/csinodes", "real", {"spec": {"drivers": []}}),
        ("/apis/storage.k8s.io/v1/volumeattachments", "real", {"spec": attachment}),
        ("/apis/resource.k8s.io/v1/resourceslices", "real", {"spec": devices}),
    ]
    leases = LEASES.format("default")
    with package.server() as cluster:
        create(cluster, leases, "leader", spec={"holderIdentity": "old"})
        cluster.checkpoint("before")
        add_real_node(cluster)
        for path, name, fields in [*kept, (leases, "newer", {})]:
            create(cluster, path, name, **fields)
        cluster.request("PATCH", f"{leases}/leader", {"spec": {"holderIdentity": "new"}})
        cluster.reset("before")
        for path, name, _ in kept:
            assert name in names(cluster, path), path
        assert names(cluster, leases) == ["leader"]
        assert cluster.request("GET", f"{leases}/leader")["spec"]["holderIdentity"] == "new"


def test_a_delay_is_limited(trireme):
    with pytest.raises(package.ApiError, match="at most 10m"), trireme.fault("Delay", "operator", delay="10m1s"):
        pass


def test_the_clock_neither_goes_back_nor_leaves_a_real_node_behind():
    with package.server("--clock") as cluster:
        cluster.checkpoint("before")
        cluster.advance("10m")
        cluster.reset("before")
        created = create(cluster, CONFIG_MAPS, "later")["metadata"]["creationTimestamp"]
        assert datetime.fromisoformat(created) > datetime.now(UTC) + timedelta(minutes=5)
        with pytest.raises(package.ApiError, match="must be a duration between 1ms and"):
            cluster.advance("-1m")
        add_real_node(cluster)
        with pytest.raises(package.ApiError, match="the node real is not simulated"):
            cluster.advance("1m")


def test_a_fork_is_frozen_in_time_and_calls_no_kubelet_aggregated_api_or_conversion_webhook(tmp_path):
    # The socket reserves a port but does not listen, so a call would fail at once, with another error.
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        host, port = reserved.getsockname()
        node = {"addresses": [{"type": "InternalIP", "address": host}]}
        node["daemonEndpoints"] = {"kubeletEndpoint": {"Port": port}}
        aggregated = {"group": "other.test", "version": "v1", "service": {"namespace": "default", "name": "absent"}}
        webhook = {"conversionReviewVersions": ["v1"], "clientConfig": {"url": f"https://{host}:{port}/"}}
        kind = {"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList"}
        definition = manifest("apiextensions.k8s.io/v1", "CustomResourceDefinition", "widgets.example.test")
        definition["status"] = {"acceptedNames": kind, "conditions": [{"type": "Established", "status": "True"}]}
        definition["spec"] = {
            "group": "example.test",
            "scope": "Namespaced",
            "names": kind,
            "versions": [{"name": name, "served": True, "storage": name == "v1"} for name in ["v1", "v2"]],
            "conversion": {"strategy": "Webhook", "webhook": webhook},
        }
        objects = [
            manifest("v1", "Node", "a", status=node),
            manifest("v1", "Pod", "web", metadata={"namespace": "default"}, spec={**POD, "nodeName": "a"}),
            manifest("apiregistration.k8s.io/v1", "APIService", "v1.other.test", spec=aggregated),
            manifest("example.test/v1", "Widget", "custom", metadata={"namespace": "default"}),
        ]
        with fork_of(tmp_path, definition, *objects) as fork:
            assert kubectl(fork, "get pod web").split()[-1] == "0s"
            until(lambda: fork.request("GET", f"{WIDGETS}/custom"))
            assert "v1.other.test" in names(fork, "/apis/apiregistration.k8s.io/v1/apiservices")
            for path, expected in [
                (WIDGETS.replace("v1", "v2"), "a fork calls no"),
                ("/apis/other.test/v1/things", "404"),
                (f"{DEFAULT}/pods/web/log", "no container runs on a fork"),
            ]:
                with pytest.raises(package.ApiError, match=expected):
                    fork.request("GET", path)
            done = run(fork, TOOLS / "kubectl", "exec", "web", "--", "true", check=False)
            assert "a fork calls no" in done.stderr


def test_mcp_reads_the_last_5000_lines_of_five_pods(tmp_path):
    metadata = {"namespace": "default", "labels": {"app": "web"}}
    objects = [manifest("v1", "ReplicationController", "web", metadata=metadata, spec={"selector": {"app": "web"}})]
    for name in "abcdef":
        objects.append(manifest("v1", "Pod", name, metadata=metadata, spec={**POD, "nodeName": "a"}))
        log = tmp_path / f"pods/default/{name}/main.log"
        log.parent.mkdir(parents=True)
        log.write_text("2020-01-01T00:00:00Z line\n" * (5001 if name == "a" else 1))
    with fork_of(tmp_path, *objects) as fork:
        workload, pod = answers(fork, ("logs", {"object": "rc/web"}), ("logs", {"object": "pod/a"}))
    assert "Pods read: 5 of 6" in workload
    assert "Matching lines: 5000," in pod


def test_mcp_refuses_a_large_change_and_what_needs_a_recorder(trireme):
    cases = [
        (("try", {"manifest": "#" * ((1 << 20) + 1)}), "limited to 1 MiB"),
        (("try", {"delete": ["pod/a"] * 201}), "limited to 200 objects"),
        (("try", {"delete": ["pod/a"], "advance": "25h"}), "limited to 24h"),
        (("history", {}), "needs Trireme's recorder"),
        (("trace", {"object": "pod/a"}), "needs Trireme's recorder"),
    ]
    for answer, (_, expected) in zip(answers(trireme, *(call for call, _ in cases)), cases, strict=True):
        assert expected in answer


def test_mcp_cuts_each_tools_answer_at_its_limit(trireme):
    create(trireme, CONFIG_MAPS, "long", data={"text": "line\n" * 2000})
    # The error quotes the unknown argument.
    calls = [(tool, {"x" * 9000: 1}) for tool in ["why", "list", "logs", "events", "history", "trace", "try"]]
    calls.append(("get", {"object": "configmap/long"}))
    for (tool, _), answer in zip(calls, answers(trireme, *calls), strict=True):
        limit = 8000 if tool in ("list", "get", "logs", "trace") else 4000
        assert limit - 500 < len(answer.encode()) <= limit, tool
        assert "bytes are left out" in answer


def test_mcp_and_its_fork_only_read_the_cluster(trireme, tmp_path):
    agent = service_account(trireme, "agent", tmp_path)
    create(trireme, CONFIG_MAPS, "a")
    calls = [(tool, {"object": "configmap/a"}) for tool in ["why", "get", "events"]]
    with trireme.fault("Record", agent.user, verbs=["create", "update", "patch", "delete"]) as fault:
        *_, tried = answers(agent, *calls, ("list", {"kind": "pods"}), ("try", {"delete": ["configmap/a"]}))
        assert "delete configmap/a: accepted" in tried
        create(agent, CONFIG_MAPS, "control")
        writes = trireme.request("GET", fault)["status"]["requests"]
    assert [write.get("name") for write in writes if not write["resource"].startswith("selfsubject")] == ["control"]


def test_mcp_runs_two_forks_at_once(trireme, tmp_path):
    agent = service_account(trireme, "agent", tmp_path)

    async def main(started):
        async with connect(agent) as client:
            calls = [asyncio.create_task(client.call_tool("try", {"delete": ["pod/a"]})) for _ in range(3)]
            await asyncio.to_thread(until, lambda: started() >= 2)
            await asyncio.sleep(0.5)
            for call in calls:
                call.cancel()
            return started()

    # Each fork begins with this list.
    with trireme.fault("Delay", agent.user, resources=["apiservices.apiregistration.k8s.io"], delay="1m") as fault:
        assert asyncio.run(main(lambda: trireme.request("GET", fault)["status"]["injected"])) == 2
