"""The cluster of `trireme up` in $TRIREME_STATE, with a chart and an operator."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

import trireme as package
from changes import change
from support import (
    BINARY,
    CONFIG_MAPS,
    DEFAULT,
    HERE,
    TOOLS,
    WIDGETS,
    Informer,
    create,
    create_widget,
    define,
    everything,
    items,
    kubectl,
    names,
    run,
    service_account,
    until,
)
from trireme.cluster import API

STATE = Path(os.environ["TRIREME_STATE"])
PODS = f"{DEFAULT}/pods"
# A node's heartbeats go on, and so do the Events of its Pods.
LIVE = ("leases", "nodes", "events")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    administrator = SimpleNamespace(kubeconfig=STATE / "kubeconfig")
    cluster = service_account(administrator, "tester", tmp_path_factory.mktemp("user"))
    run(cluster, TOOLS / "helm", "install", "web", HERE / "../clients/chart", "--wait", "--timeout=120s")
    kubectl(cluster, "delete pods --field-selector=status.phase=Succeeded")
    create(cluster, f"{DEFAULT}/secrets", "database", stringData={"password": "correct-horse"})
    return cluster


@pytest.fixture
def operator(cluster):
    define(cluster)
    command = [sys.executable, "-m", "kopf", "run", "--standalone", "--namespace=default", HERE / "kopf_operator.py"]
    with subprocess.Popen(command, env={**os.environ, "KUBECONFIG": str(cluster.kubeconfig)}) as process:
        yield
        process.kill()


def wait_until_handled(cluster, name):
    handled = "kopf.zalando.org/last-handled-configuration"
    until(lambda: cluster.request("GET", f"{WIDGETS}/{name}")["metadata"]["annotations"][handled])
    assert f"widget-{name}" in names(cluster, CONFIG_MAPS)


def containers(cluster):
    return [pod["status"]["containerStatuses"] for pod in items(cluster, PODS)]


def test_200_changes_are_undone_while_pods_and_watches_go_on(cluster, operator):
    for name in ["kept", "deleted"]:
        create_widget(cluster, name)
        wait_until_handled(cluster, name)
    informers = {path: Informer(cluster, path) for path in [CONFIG_MAPS, PODS, WIDGETS]}
    running = containers(cluster)
    saved = everything(cluster, LIVE)
    cluster.checkpoint("installed")

    change(cluster, 0, 200, "Gadget")
    kubectl(cluster, "delete widget deleted --timeout=60s")
    create_widget(cluster, "added")
    wait_until_handled(cluster, "added")
    kubectl(cluster, "scale deployment web --replicas=2")
    kubectl(cluster, "rollout status deployment web --timeout=120s")

    cluster.reset("installed")
    assert everything(cluster, LIVE) == saved
    for path, informer in informers.items():
        until(lambda path=path, informer=informer: informer.agrees(cluster, path))
    # The controllers and the operator have nothing to undo.
    time.sleep(3)
    assert everything(cluster, LIVE) == saved
    assert containers(cluster) == running
    assert kubectl(cluster, "exec deployment/web -- /echo cat /served/text") == "one"
    assert "reset the cluster" in run(cluster, BINARY, "status", "--state-dir", STATE, check=False).stdout
    create_widget(cluster, "added")
    wait_until_handled(cluster, "added")


def test_a_deleted_pod_runs_again(cluster):
    cluster.checkpoint("with-pod")
    [pod] = names(cluster, PODS)
    kubectl(cluster, "delete deployment web --cascade=foreground --timeout=120s")
    cluster.reset("with-pod")
    kubectl(cluster, f"wait pod/{pod} --for=condition=Ready --timeout=120s")
    assert kubectl(cluster, f"exec {pod} -- /echo cat /served/text") == "one"


def start_database(cluster, name):
    """Starts a Pod with a volume, and returns a file in that volume."""
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    uid = create(cluster, f"{DEFAULT}/persistentvolumeclaims", name, spec=claim)["metadata"]["uid"]
    container = {"name": "main", "image": "trireme.local/echo:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": name}}
    create(cluster, PODS, name, spec={"containers": [container], "volumes": [volume]})
    kubectl(cluster, f"wait pod/{name} --for=condition=Ready --timeout=120s")
    file = STATE / f"nodes/1/local-path/pvc-{uid}/rows"
    file.write_text("precious")
    return file


def test_a_reset_can_be_undone_with_the_files_of_its_volumes(cluster):
    cluster.checkpoint("empty")
    file = start_database(cluster, "newer")
    assert file.parent.name in run(cluster, BINARY, "test", "reset", "empty", "--dry-run").stderr
    notes = run(cluster, BINARY, "test", "reset", "empty").stderr
    assert "at 127.0.0.1:" in notes
    assert "newer" not in names(cluster, PODS)
    cluster.reset("empty")
    # The provisioner has seen the volume without its claim.
    until(lambda: "external-provisioner" not in kubectl(cluster, "get pv -o jsonpath={..metadata.finalizers}"))
    run(cluster, BINARY, *notes.split("To go back, run: trireme ")[1].split())
    assert until(lambda: kubectl(cluster, "exec newer -- /echo cat /v/rows"), 120) == "precious"

    cluster.checkpoint("needs-files")
    cluster.reset("empty")
    kubectl(cluster, "delete checkpoints --selector testing.trireme.dev/undo")
    until(lambda: "needs-files" in kubectl(cluster, "get pv -o jsonpath={..metadata.annotations}"))
    assert cluster.reset("empty")["metadata"]["labels"]["testing.trireme.dev/undo"] == "first"
    assert file.exists()
    kubectl(cluster, "delete checkpoint needs-files")
    until(lambda: not file.exists())
    file = start_database(cluster, "discarded")
    assert "is deleted with its files" in run(cluster, BINARY, "test", "reset", "empty", "--discard").stderr
    until(lambda: not file.exists())


def test_a_deleted_volume_comes_back_empty(cluster):
    file = start_database(cluster, "older")
    cluster.checkpoint("with-volume")
    kubectl(cluster, "delete pod,pvc older")
    until(lambda: not file.exists())
    assert [volume["files"] for volume in cluster.reset("with-volume")["status"]["volumes"]] == ["Lost"]
    kubectl(cluster, "wait pod/older --for=condition=Ready --timeout=120s")
    assert not list(file.parent.iterdir())
    kubectl(cluster, "delete pod,pvc older")


def test_the_permissions_of_joining_machines_stay(cluster):
    cluster.checkpoint("alone")
    run(cluster, BINARY, "token", "create", "--state-dir", STATE)
    changes = cluster.reset("alone")["status"]["changes"]
    assert not [it for it in changes if it["resource"] == "nodes" or "trireme" in it["name"]]


def test_no_secret_is_stored_in_the_clear(cluster):
    cluster.checkpoint("secret")
    files = [file for file in STATE.glob("data/store-*/**/*") if file.is_file()]
    stored = b"".join(file.read_bytes() for file in files)
    assert b"trireme_checkpoints" in stored
    # The password, and its base64.
    assert b"correct-horse" not in stored
    assert b"Y29ycmVjdC1ob3JzZQ" not in stored


def test_faults_and_the_clock_are_off(cluster):
    resources = {resource["name"].split("/")[0] for resource in cluster.request("GET", API)["resources"]}
    assert resources == {"checkpoints", "resets"}


def test_a_dump_and_a_backup_are_forked(cluster, tmp_path):
    create(cluster, PODS, "broken", spec={"containers": [{"name": "main", "image": "a", "imagePullPolicy": "Never"}]})
    until(lambda: "ErrImageNeverPull" in kubectl(cluster, "get pod broken"))
    [web] = [name for name in names(cluster, PODS) if name != "broken"]
    run(cluster, BINARY, "dump", "--state-dir", STATE, tmp_path / "dump")
    run(cluster, BINARY, "backup", "--state-dir", STATE, tmp_path / "backup")
    for source in ["dump", "backup"]:
        with package.fork(f"--{source}", str(tmp_path / source)) as fork:
            assert containers(fork) == containers(cluster)
            assert fork.request("GET", f"{DEFAULT}/secrets/database")["data"] == {"password": ""}
            answer = run(fork, BINARY, "why", "pod/broken", check=False)
            assert "ErrImageNeverPull" in answer.stdout
            assert f"fork of the {source}" in answer.stdout + answer.stderr
            if source == "dump":
                assert kubectl(fork, f"logs {web}").splitlines()[0] in kubectl(cluster, f"logs {web}")
    with package.fork("--backup", str(tmp_path / "backup"), "--secret-values") as fork:
        assert fork.request("GET", f"{DEFAULT}/secrets/database")["data"] == {"password": "Y29ycmVjdC1ob3JzZQ=="}
    kubectl(cluster, "delete pod broken")


def test_a_reset_is_complete_or_absent_after_a_crash(cluster):
    for number in range(30):
        create(cluster, CONFIG_MAPS, f"large-{number}", data={"a": "x" * 200_000})
    saved = names(cluster, CONFIG_MAPS)
    cluster.checkpoint("crash")
    for process in ["apiserver", "store-1"]:
        for number in range(30):
            cluster.request("DELETE", f"{CONFIG_MAPS}/large-{number}")
        events = cluster.watch(f"{CONFIG_MAPS}?watch=true")

        def reset():
            with contextlib.suppress(Exception):
                cluster.reset("crash")

        threading.Thread(target=reset, daemon=True).start()
        # The objects do not fit in one transaction.
        next(event for event in events if event["object"]["metadata"]["name"].startswith("large-"))
        [record] = STATE.glob(f"pids/{process}*.json")
        os.kill(json.loads(record.read_text())["pid"], signal.SIGKILL)
        assert until(lambda: names(cluster, CONFIG_MAPS), 120) == saved
        until(lambda: cluster.request("GET", f"{API}/resets/last")["status"]["phase"] == "Complete")
