"""The refusals and limits that the guides promise, as far as a control plane without nodes can show them."""

import asyncio
import base64
import contextlib
import json
import shutil
import socket
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest
from mcp import Client, StdioServerParameters

import trireme as package
from support import (
    BINARY,
    CONFIG_MAPS,
    DEFAULT,
    HERE,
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
    """Returns the flags with which a machine joins."""
    until(lambda: cluster.request("GET", "/api/v1/namespaces/kube-public/configmaps/kube-root-ca.crt"))
    return run(cluster, BINARY, *CREATE_TOKEN, "--kubeconfig", cluster.kubeconfig).stdout.split()[3:]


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


def connect(cluster, *flags):
    arguments = ["mcp", "--kubeconfig", str(cluster.kubeconfig), *flags]
    return Client(StdioServerParameters(command=str(BINARY), args=arguments))


def answers(cluster, *calls):
    """The text that `trireme mcp` returns for each pair of a tool and its arguments."""

    async def main():
        async with connect(cluster) as client:
            return [(await client.call_tool(*call)).content[0].text for call in calls]

    return asyncio.run(main())


@contextlib.contextmanager
def control_plane(directory, *flags):
    """Runs a store and an API server under `trireme up`. The result's `state` is the flag that selects them."""
    cluster = SimpleNamespace(kubeconfig=directory / "state/kubeconfig", state=f"--state-dir={directory}/state")
    try:
        run(cluster, BINARY, "up", cluster.state, "--nodes=0", "--only=store,apiserver", *flags)
        yield cluster
    finally:
        run(cluster, BINARY, "down", cluster.state, check=False)


@contextlib.contextmanager
def mock_server(get_status, body="", tls=None):
    """Yields its address and the headers of the requests so far. Every PUT succeeds."""
    requests = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.respond(get_status)

        def do_PUT(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.respond(200)

        def respond(self, status):
            requests.append(self.headers)
            self.send_response(status)
            for header in {"Content-Type": "application/json", "Content-Length": len(body), "ETag": "1"}.items():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(body.encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}", requests
        finally:
            server.shutdown()


def test_backup_and_restore_reject_options_that_cannot_work(trireme, tmp_path):
    file = tmp_path / "backup"
    pki = f"--pki-dir={tmp_path}/pki"
    server = kubectl(trireme, "config view --output jsonpath={..server}")
    for flag in ["--volumes", "--history"]:
        assert f"'{flag}' cannot be used with" in refusal(trireme, "backup", file, flag, "--endpoints", server, pki)
    for flags in [[pki, f"--data-dirs={tmp_path}/a,{tmp_path}/b"], [f"--state-dir={tmp_path}", "--store-members=2"]]:
        assert "1, 3 or 5" in refusal(trireme, "restore", file, *flags)


@pytest.mark.parametrize("occupied", ["data", "pki"])
def test_a_restore_without_a_state_directory_needs_empty_directories(trireme, tmp_path, occupied, monkeypatch):
    monkeypatch.setenv("TRIREME_BACKUP_PASSPHRASE", "throwaway")
    file = tmp_path / occupied / "precious"
    file.parent.mkdir()
    file.touch()
    backup = HERE / "../fixtures/backup-format-1.backup"
    error = refusal(trireme, "restore", backup, f"--data-dirs={tmp_path}/data", f"--pki-dir={tmp_path}/pki")
    assert f"{file.parent} is not empty" in error
    assert set(tmp_path.rglob("*")) == {file.parent, file}


def test_keep_deletes_nothing_after_a_failure_and_no_backup_that_it_cannot_decrypt(tmp_path, monkeypatch):
    directory = tmp_path / "backups"
    directory.mkdir()
    old, encrypted = (directory / f"trireme-{year}0101T000000Z.backup" for year in [2001, 2002])
    tar = tmp_path / "tar"
    tar.write_text("#!/bin/sh\nexit 2\n")
    tar.chmod(0o755)
    with control_plane(tmp_path) as cluster:
        run(cluster, BINARY, "backup", old, cluster.state)
        assert "already exists" in refusal(cluster, "backup", old, cluster.state)
        backup = ["backup", directory, cluster.state, "--keep=1"]
        # This tar fails the backup after it has started to write its file.
        monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
        assert "tar failed to read the volumes" in refusal(cluster, *backup, "--volumes")
        assert list(directory.iterdir()) == [old]

        log = tmp_path / "log"
        command = [BINARY, *backup, "--volumes", "--every=1s"]
        with log.open("w") as stderr, subprocess.Popen(command, stderr=stderr) as schedule:
            try:
                until(lambda: log.read_text().count("backup failed; retrying") >= 2)
            finally:
                schedule.kill()

        run(cluster, "env", "TRIREME_BACKUP_PASSPHRASE=throwaway", BINARY, "backup", encrypted, cluster.state)
        assert "--keep ignores 1 of the backups" in run(cluster, BINARY, *backup).stderr
        assert encrypted.exists() and not old.exists()


def test_an_upload_ignores_the_environment_and_warns_if_it_may_not_list(tmp_path, monkeypatch):
    credentials = tmp_path / "credentials"
    credentials.write_text("[default]\naws_access_key_id=from-file\naws_secret_access_key=throwaway\n")
    with mock_server(403) as (endpoint, requests), mock_server(403) as (other, misdirected):
        for name in ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "HTTP_PROXY", "http_proxy"]:
            monkeypatch.setenv(name, f"http://{other}")
        for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]:
            monkeypatch.setenv(name, "from-environment")
        for name in ["NO_PROXY", "no_proxy"]:
            monkeypatch.delenv(name, raising=False)
        with control_plane(tmp_path) as cluster:
            fields = ["schedule=@daily", "destination=s3://backups/site"]
            fields += [f"s3.endpoint=http://{endpoint}", f"s3.credentialsFile={credentials}"]
            run(cluster, BINARY, "config", "set", cluster.state, *(f"backup.{field}" for field in fields))

            def status():
                return json.loads(run(cluster, BINARY, "status", cluster.state, "-o", "json").stdout)["backup"]

            until(lambda: "the old scheduled backups were not deleted" in str(status()))
            assert status()["last"]["location"].startswith("s3://backups/site/")
    assert requests and not misdirected
    for headers in requests:
        assert "Credential=from-file/" in headers["Authorization"] and "from-environment" not in str(headers)


def test_join_sends_its_token_only_to_a_server_that_the_pinned_ca_has_signed(trireme, tmp_path):
    *token, ca_hash = create_token(trireme)
    cluster_info = trireme.request("GET", "/api/v1/namespaces/kube-public/configmaps/cluster-info")
    openssl = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kubernetes"
    run(trireme, *openssl.split(), "-keyout", tmp_path / "key", "-out", tmp_path / "certificate")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "certificate", tmp_path / "key")
    flags = ["--foreground", f"--state-dir={tmp_path}/state", *token]
    # The mock publishes the cluster's CA, but its own certificate is self-signed.
    with mock_server(200, json.dumps(cluster_info), tls) as (address, requests):
        assert "does not match --ca-hash" in refusal(trireme, "join", address, *flags, "sha256:" + "0" * 64)
        assert "invalid peer certificate" in refusal(trireme, "join", address, *flags, ca_hash)
        assert "this token is for nodes" in refusal(trireme, "join", address, "--control-plane", *flags, ca_hash)
    assert [headers["Authorization"] for headers in requests] == [None, None]


def test_join_refuses_a_foreign_state_directory(tmp_path):
    with package.server("--nodes=1", "--apiserver-flag=enable-bootstrap-token-auth=true") as cluster:
        address = kubectl(cluster, "config view --output jsonpath={..server}").removeprefix("https://")
        # The invalid name keeps a node from starting if the directory is accepted.
        join = ["join", address, *create_token(cluster), "--foreground", "--node-name=under_score"]
        for name, mode, expected in [("kubeconfig", 0o700, "would be overwritten"), ("notes", 0o777, "is shared with")]:
            directory = tmp_path / name
            directory.mkdir()
            directory.chmod(mode)
            (directory / name).touch()
            assert expected in refusal(cluster, *join, "--state-dir", directory)
            assert list(directory.iterdir()) == [directory / name]


def test_a_join_token_lasts_a_day_and_needs_a_node_on_the_hosts_network(trireme, tmp_path):
    create_token(trireme)
    expiry = run(trireme, BINARY, "token", "list", "--kubeconfig", trireme.kubeconfig).stdout.split()[-1]
    assert timedelta(hours=23) < datetime.fromisoformat(expiry) - datetime.now(UTC) <= timedelta(hours=24)

    shutil.copy(trireme.kubeconfig, tmp_path / "kubeconfig")
    for nodes in [{}, {"1": False}]:
        instance = {"version": 1, "id": "0", "network": [10, 200, 0], "store_members": 1, "nodes": nodes}
        (tmp_path / "instance.json").write_text(json.dumps(instance))
        assert "whose node-1 uses the host's network" in refusal(trireme, *CREATE_TOKEN, "--state-dir", tmp_path)


def test_a_serving_certificate_for_a_foreign_address_or_an_endpoint_of_the_api_stays_pending(trireme, tmp_path):
    addresses = {"endpoint": "192.0.2.1", "foreign": "192.0.2.3", "own": "192.0.2.2"}
    # This lets the controller approve. A test server has no Node authorizer, so the node is in system:masters.
    create_token(trireme)
    slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
    create(trireme, slices, "kubernetes", addressType="IPv4", endpoints=[{"addresses": [addresses["endpoint"]]}])
    reported = [{"type": "InternalIP", "address": addresses[name]} for name in ["endpoint", "own"]]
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
    for name in ["endpoint", "foreign"]:
        assert not trireme.request("GET", f"{SIGNING_REQUESTS}/{name}").get("status", {}).get("conditions"), name


def test_remove_needs_force_if_the_node_is_gone(tmp_path):
    with control_plane(tmp_path) as cluster:
        assert "add --force" in refusal(cluster, "remove", "absent", cluster.state)


def test_an_asynchronous_client_from_an_import_stops_the_run(trireme, tmp_path):
    (tmp_path / "test_it.py").write_text(KEEPS_AN_ASYNCHRONOUS_CLIENT)
    done = run(trireme, sys.executable, "-B", "-m", "pytest", "-p", "trireme.fixtures", tmp_path, check=False)
    assert "a client of kubernetes.aio was created before" in done.stdout, done.stdout + done.stderr


def test_checkpoints_faults_and_the_clock_need_their_flags():
    with package.server("--apiserver-flag=enable-checkpoints=false") as cluster:
        assert "--enable-checkpoints" in refusal(cluster, "test", "checkpoint", "a")
        for resource in ["faults", "clockadvances"]:
            with pytest.raises(package.ApiError, match="404"):
                cluster.request("GET", f"{API}/{resource}")
        assert "--enable-test-clock" in refusal(cluster, "test", "advance", "1h")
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


def test_a_reset_is_rejected_if_the_store_has_no_room_to_undo_it(tmp_path):
    flags = ["--set=apiserver.enable-checkpoints=true", "--set=store.quota-backend-bytes=6000000"]
    with control_plane(tmp_path, *flags) as administrator:
        cluster = service_account(administrator, "tester", tmp_path)
        cluster.checkpoint("empty")
        for name in "abcd":
            create(cluster, CONFIG_MAPS, name, data={"text": "x" * 900_000})
        assert "the checkpoint that would undo it cannot be saved" in refusal(cluster, "test", "reset", "empty")
        assert set("abcd") <= set(names(cluster, CONFIG_MAPS))


def test_a_write_that_arrives_during_a_reset_is_rejected():
    with package.server() as cluster, ThreadPoolExecutor() as pool:
        # These do not fit in one transaction, so the reset is still running at its first event.
        for number in range(30):
            create(cluster, CONFIG_MAPS, f"large-{number}", data={"text": "x" * 200_000})
        cluster.checkpoint("full")
        with pytest.raises(package.ApiError, match=r"409.*was reset to a checkpoint"):
            # The reset may still finish before the write arrives.
            for _ in range(20):
                cluster.request("DELETE", CONFIG_MAPS)
                create(cluster, CONFIG_MAPS, "opens-the-watch")
                events = cluster.watch(f"{CONFIG_MAPS}?watch=true")
                next(events)
                reset = pool.submit(cluster.reset, "full")
                next(events)
                written = create(cluster, CONFIG_MAPS, "during")["metadata"]["resourceVersion"]
                reset.result()
                assert int(written) > int(cluster.request("GET", f"{API}/resets/last")["metadata"]["resourceVersion"])
        reset.result()
        assert "during" not in names(cluster, CONFIG_MAPS)


def test_a_read_waits_for_a_reset():
    with package.server() as cluster, ThreadPoolExecutor() as pool:
        for number in range(30):
            create(cluster, CONFIG_MAPS, f"large-{number}", data={"text": "x" * 200_000})
        cluster.checkpoint("full")
        # The reset may finish before the read arrives.
        for _ in range(3):
            cluster.request("DELETE", CONFIG_MAPS)
            create(cluster, CONFIG_MAPS, "opens-the-watch")
            events = cluster.watch(f"{CONFIG_MAPS}?watch=true")
            next(events)
            reset = pool.submit(cluster.reset, "full")
            next(events)
            assert len(names(cluster, CONFIG_MAPS)) == 30
            reset.result()


def test_only_an_administrator_may_advance_the_clock(tmp_path):
    with package.server("--clock") as cluster:
        kubectl(cluster, "create clusterrole tester --verb=* --resource=clockadvances")
        tester = service_account(cluster, "tester", tmp_path, role="tester")
        until(lambda: tester.request("GET", f"{API}/clockadvances"))
        with pytest.raises(package.ApiError, match="is not an administrator"):
            tester.advance("1m")


def test_a_fork_of_a_dump_cannot_keep_the_values_of_secrets(trireme, tmp_path):
    error = refusal(trireme, "fork", "--dump", tmp_path, "--secret-values", "--", "true")
    assert "cannot be used with '--secret-values'" in error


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


def test_mcp_hides_the_values_of_secrets_in_other_objects(trireme):
    word = "correct-horse-battery"
    # This value is too short to be searched for.
    pin = base64.b64encode(b"4711").decode()
    create(trireme, f"{DEFAULT}/secrets", "db", stringData={"word": word}, data={"pin": pin})
    create(trireme, CONFIG_MAPS, "copy", data={"text": word})
    subject = {"kind": "ConfigMap", "namespace": "default", "name": "copy"}
    create(trireme, f"{DEFAULT}/events", "loud", involvedObject=subject, type="Warning", reason="Read", message=word)
    container = {**POD["containers"][0], "env": [{"name": "DB_PASSWORD", "value": "in-no-secret"}]}
    create(trireme, f"{DEFAULT}/podtemplates", "web", template={"spec": {"containers": [container]}})
    calls = [("get", {"object": name}) for name in ["secret/db", "configmap/copy", "podtemplate/web"]]
    for answer in answers(trireme, *calls, ("list", {"kind": "events"}), ("events", {})):
        assert "(redacted)" in answer, answer
        assert not [value for value in [word, pin, "in-no-secret"] if value in answer], answer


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


def test_mcp_ends_a_call_after_two_minutes(trireme, tmp_path):
    agent = service_account(trireme, "agent", tmp_path)

    async def main():
        async with connect(agent, "--request-timeout=0") as client:
            return await asyncio.wait_for(client.call_tool("list", {"kind": "pods"}), 150)

    with trireme.fault("Delay", agent.user, delay="10m"):
        assert "the call did not finish within 120 s" in asyncio.run(main()).content[0].text


def test_mcp_with_a_context_ignores_a_change_of_the_current_one(trireme, tmp_path):
    agent = service_account(trireme, "agent", tmp_path)
    context = kubectl(agent, "config current-context").strip()
    create(trireme, CONFIG_MAPS, "a")

    async def main():
        async with connect(agent, "--context", context) as pinned, connect(agent) as following:
            kubectl(agent, f"config set-context other --cluster={context} --user=admin --namespace=kube-public")
            kubectl(agent, "config use-context other")
            return [await client.call_tool("get", {"object": "configmap/a"}) for client in [pinned, following]]

    pinned, following = asyncio.run(main())
    assert not pinned.is_error and "not found" in following.content[0].text


def test_the_api_server_stops_when_its_test_server_is_killed():
    with subprocess.Popen([BINARY, "test", "server"], stdout=subprocess.PIPE, text=True) as server:
        try:
            cluster = package.Cluster(Path(server.stdout.readline().strip().removeprefix("export KUBECONFIG=")))
            cluster.request("GET", "/version")
        finally:
            server.kill()
    until(lambda: "refused" in run(cluster, TOOLS / "kubectl", "get", "--raw=/version", check=False).stderr)
