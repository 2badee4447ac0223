import os
import subprocess
import sys

import pytest

import trireme as package
from support import BINARY, CONFIG_MAPS, DEFAULT, HERE, POD, TOOLS, create, items, kubectl, names, run, until

JOBS = "/apis/batch/v1/namespaces/default/jobs"


@pytest.mark.parametrize("attempt", [1, 2])
def test_each_test_starts_without_the_objects_of_the_last(trireme, attempt):
    assert "mine" not in names(trireme, CONFIG_MAPS)
    create(trireme, CONFIG_MAPS, "mine", metadata={"finalizers": ["example.test/never"]})


@pytest.mark.parametrize(("behavior", "condition"), [("complete", "Complete"), ("fail", "Failed")])
def test_an_annotation_ends_a_job(trireme, behavior, condition):
    annotations = {"trireme.dev/simulate": behavior}
    template = {"metadata": {"annotations": annotations}, "spec": {**POD, "restartPolicy": "Never"}}
    create(trireme, JOBS, "job", spec={"backoffLimit": 0, "template": template})
    kubectl(trireme, f"wait job/job --for=condition={condition} --timeout=60s")


def test_a_pod_is_ready_once_its_claim_is_bound_and_its_annotation_allows(trireme):
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    create(trireme, f"{DEFAULT}/persistentvolumeclaims", "data", spec=claim)
    spec = {**POD, "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
    create(trireme, f"{DEFAULT}/pods", "pod", spec=spec, metadata={"annotations": {"trireme.dev/simulate": "unready"}})
    kubectl(trireme, "wait pod/pod --for=jsonpath={.status.phase}=Running --timeout=60s")
    kubectl(trireme, "wait pod/pod --for=condition=Ready=false --timeout=0s")
    assert items(trireme, f"{DEFAULT}/persistentvolumeclaims")[0]["status"]["phase"] == "Bound"
    kubectl(trireme, "annotate pod/pod trireme.dev/simulate-")
    kubectl(trireme, "wait pod/pod --for=condition=Ready --timeout=60s")
    kubectl(trireme, "delete pod/pod --timeout=60s")


def test_a_rejected_gate_is_named_and_nothing_is_left_behind():
    flag = "--apiserver-flag=feature-gates=NoSuchGate=true"
    with pytest.raises(package.StartError, match="NoSuchGate"), package.server(flag):
        pass
    with package.server() as cluster:
        directory = cluster.kubeconfig.parent
    until(lambda: not directory.exists())


def test_the_wheel_gives_pytest_a_cluster(tmp_path):
    # Compressing the real binary would take most of a minute.
    program = tmp_path / "program"
    program.write_text(f'#!/bin/sh\nexec {BINARY} "$@"\n')
    build = [sys.executable, HERE / "../../cli/python/build_wheel.py", program, "1.0", "any", tmp_path]
    wheel = subprocess.check_output(build, text=True).strip()
    target = tmp_path / "installed"
    subprocess.check_call([sys.executable, "-m", "pip", "install", "-q", "--no-index", "--target", target, wheel])
    (tmp_path / "test_it.py").write_text("def test_it(trireme):\n    assert trireme.request('GET', '/version')\n")
    environment = {"PYTHONPATH": str(target), "PATH": f"{target}/bin:{os.defpath}"}
    subprocess.check_call([sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, env=environment)


@pytest.mark.parametrize("attempt", [1, 2])
def test_a_controller_goes_on_after_a_reset_has_deleted_its_service_account(trireme, attempt):
    kubectl(trireme, "create namespace shop")
    kubectl(trireme, "delete namespace shop --timeout=60s")


def test_a_pod_follows_its_image_and_fails_at_its_deadline(trireme):
    create(trireme, f"{DEFAULT}/pods", "pod", spec=POD)
    kubectl(trireme, "wait pod/pod --for=condition=Ready --timeout=60s")
    kubectl(trireme, "set image pod/pod main=other")
    kubectl(trireme, "wait pod/pod --for=jsonpath={.status.containerStatuses[0].image}=other --timeout=60s")
    trireme.request("PATCH", f"{DEFAULT}/pods/pod", {"spec": {"activeDeadlineSeconds": 3}})
    kubectl(trireme, "wait pod/pod --for=jsonpath={.status.reason}=DeadlineExceeded --timeout=60s")


@pytest.mark.parametrize("websockets", ["true", "false"])
def test_exec_and_logs_return_what_is_scripted(trireme, monkeypatch, websockets):
    monkeypatch.setenv("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", websockets)
    create(trireme, f"{DEFAULT}/pods", "db-0", spec=POD)
    kubectl(trireme, "wait pod/db-0 --for=condition=Ready")

    def attempt(arguments):
        done = run(trireme, TOOLS / "kubectl", *arguments.split(), check=False, stdin="input")
        return done.returncode, done.stdout, done.stderr

    assert "trireme.dev/simulate-exec has no entry" in attempt("exec db-0 -- role")[2]
    assert "trireme.dev/simulate-logs" in attempt("logs db-0")[2]
    assert "attach does not work" in attempt("attach db-0")[2]
    script = "[{pod: db-, command: role, stdout: primary}, {stderr: 'no such file ', exitCode: 3}]"
    annotations = {"trireme.dev/simulate-exec": script, "trireme.dev/simulate-logs": "one\ntwo\n"}
    trireme.request("PATCH", DEFAULT, {"metadata": {"annotations": annotations}})
    until(lambda: attempt("exec db-0 -- sh -c role") == (0, "primary", ""))
    assert attempt("exec -i db-0 -- role") == (0, "primary", "")
    assert attempt("exec db-0 -- ls") == (3, "", "no such file command terminated with exit code 3\n")
    assert kubectl(trireme, "logs db-0 --tail=1") == "two\n"
    assert "previous terminated container" in attempt("logs db-0 --previous")[2]


def test_why_finds_no_fault_on_a_new_server(trireme):
    done = run(trireme, BINARY, "why", "--all-namespaces", "--exit-code", check=False)
    assert done.returncode == 0, done.stdout
