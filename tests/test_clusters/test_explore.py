import json
import re
import sys
from xml.etree import ElementTree

import pytest

from support import BINARY, HERE, TOOLS, define, names, run
from trireme.cluster import API

# The fault that shows each bug of operators.py, and what it leads to.
BUGS = {
    "stale_cache": ("hold-events:configmaps", "ConfigMap default/child"),
    "lost_response": ("commit-then-fail:create:configmaps:1", "ConfigMap default/child*: 2 instead of 1"),
    "early_finalizer": ("fail:delete:configmaps:1", "ConfigMap default/child: 1 instead of 0"),
    "lost_lease": ("take-lease:default:lock", "written without the Lease: patch widgets.example.test/status"),
    "lost_progress": ("crash:create:configmaps:1", "ConfigMap default/child-2: 0 instead of 1"),
    "dropped_conflict": ("conflict:patch:widgets.example.test:1", "metadata.labels.a has nothing instead of b"),
    "deletion_by_name": (
        "stale-view:after:delete:widgets.example.test:1",
        "older view: delete configmaps default/child",
    ),
    "missed_pause": ("missed-state:patch:widgets.example.test:1", "data.size has 1 instead of 2"),
    "random_name": ("fail:create:configmaps:1", "ConfigMap default/child-* (role=worker): 0 instead of 1"),
}


def explore(cluster, name, variant, *flags, confirm="0s"):
    program = [sys.executable, "-B", str(HERE / "operators.py"), name]
    options = ["--operator", " ".join([*program, variant]), "--recovery=2s", f"--confirm={confirm}", *flags]
    return run(cluster, BINARY, "test", "explore", *options, "--", *program, "test", check=False)


def reproduce(cluster, name):
    seed, effect = BUGS[name]
    done = explore(cluster, name, "planted", "--seed", seed)
    assert done.returncode == 1
    assert effect in done.stdout, done.stdout + done.stderr
    # Its only write is the one that fails.
    assert name == "random_name" or re.search(r" [0-9a-f]{32}\b", done.stdout), "no trace ID"


@pytest.fixture(scope="module", autouse=True)
def definition(trireme_server):
    define(trireme_server)


@pytest.mark.parametrize("name", BUGS)
def test_a_seed_shows_its_bug_once_and_leaves_nothing_behind(trireme, name):
    reproduce(trireme, name)
    assert not names(trireme, f"{API}/faults")
    assert names(trireme, f"{API}/checkpoints") == ["pytest"]


def test_a_slow_operator_is_waited_for_on_forks_and_both_reports_say_so(trireme, tmp_path):
    reports = [f"--json={tmp_path}/json", f"--junit={tmp_path}/xml"]
    done = explore(trireme, "slow_retry", "corrected", "--only=fail", "--jobs=2", *reports, confirm="30s")
    assert done.returncode == 0, done.stdout + done.stderr
    runs = json.loads((tmp_path / "json").read_text())["runs"]
    seeds = ["fail:create:configmaps:1", "fail:create:configmaps:2"]
    assert [(run["seed"], run["verdict"]) for run in runs] == [(seed, "slow") for seed in seeds]
    suite = ElementTree.parse(tmp_path / "xml").getroot()
    assert suite.get("failures") == "0" and [case.get("name") for case in suite] == seeds
    assert "[1/2]" in done.stderr


def test_no_run_waits_for_the_lease_of_the_run_before_it(trireme):
    done = explore(trireme, "system_lock", "corrected", "--only=fail")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "lock" not in names(trireme, "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases")


@pytest.mark.parametrize("controllers, created", [("*", True), ("*,-deployment", False)])
def test_forks_run_the_same_controllers_as_their_cluster(trireme, controllers, created):
    kubectl = TOOLS / "kubectl"
    script = f"{kubectl} create deployment web --image=web; sleep 3; {kubectl} get deployments,pods -o yaml"
    script = f"({script}) | grep -E 'kind: Deployment|name: kube-api-access'; false"
    server = [BINARY, "test", "server", "--nodes=1", f"--controllers={controllers}", "--"]
    command = [BINARY, "test", "explore", "--jobs=2", "--operator=sleep 60", "--", "sh", "-c", script]
    output = run(trireme, *server, *command, check=False).stderr
    assert "kind: Deployment" in output and ("kube-api-access" in output) == created, output


@pytest.mark.parametrize("variant", ["planted", "corrected"])
def test_the_status_of_a_stuck_operator_is_ignored_but_its_objects_are_not(trireme, variant):
    done = explore(trireme, "stuck_status", variant, "--seed=fail:create:configmaps:1", "--settle=500ms", confirm="3s")
    assert "The status of Widget default/a was ignored" in done.stdout, done.stdout + done.stderr
    assert done.returncode == ("ConfigMap default/child: 0 instead of 1" in done.stdout) == (variant == "planted")


def test_what_an_operator_does_late_without_a_fault_is_no_difference(trireme):
    done = explore(trireme, "late_resync", "corrected", "--seed=fail:create:configmaps:1", confirm="7s")
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_race_fails_once_and_no_other_fault_is_blamed_for_it(trireme):
    done = explore(trireme, "racy_status", "planted", "--only=fail,hold-events")
    assert done.returncode == 1
    assert re.findall(r"^differs +(.*)", done.stdout, re.M) == ["hold-events:configmaps"], done.stdout + done.stderr
    assert "race     fail:create:configmaps:1" in done.stdout


def test_a_budget_is_reported_and_wrong_options_are_refused(trireme, tmp_path):
    done = explore(trireme, "random_name", "planted", "--only=crash", "--budget=1ms", f"--junit={tmp_path}/xml")
    assert done.returncode == 1 and "no fault was tried" in done.stderr
    suite = ElementTree.parse(tmp_path / "xml").getroot()
    assert (suite.get("errors"), suite[0][0].get("message")) == ("1", "skipped")
    assert "cannot write" in explore(trireme, "random_name", "planted", f"--json={tmp_path}/absent/json").stderr
    running = run(trireme, BINARY, "test", "explore", "--operator-user=a", "--only=crash", "--", "true", check=False)
    assert "need --operator" in running.stderr


def test_an_operator_that_does_not_start_has_its_output_shown(trireme):
    command = [BINARY, "test", "explore", "--operator=echo unknown flag; false", "--recovery=1s", "--", "true"]
    done = run(trireme, *command, check=False)
    assert "wrote nothing" in done.stderr and "\nunknown flag" in done.stderr, done.stderr


@pytest.mark.parametrize("name", [name for name in BUGS if name != "random_name"])
def test_the_bug_is_found_and_its_twin_is_not_flagged(trireme, name):
    planted = explore(trireme, name, "planted")
    assert f"--seed {BUGS[name][0]}" in planted.stdout, planted.stdout + planted.stderr
    corrected = explore(trireme, name, "corrected")
    assert corrected.returncode == 0, corrected.stdout + corrected.stderr


@pytest.mark.parametrize("name", BUGS)
def test_a_seed_shows_its_bug_ten_times_in_ten(trireme, name):
    for _ in range(10):
        reproduce(trireme, name)
