import re
import sys

import pytest

from support import BINARY, HERE, define, names, run
from trireme.cluster import API

# The fault that shows each bug of operators.py, and what it leads to.
BUGS = {
    "stale_cache": ("hold-events:configmaps", "ConfigMap default/child"),
    "lost_response": ("commit-then-fail:create:configmaps:1", "ConfigMap default/child*: 2 instead of 1"),
    "early_finalizer": ("fail:delete:configmaps:1", "ConfigMap default/child: 1 instead of 0"),
    "lost_lease": ("take-lease:default:lock", "written without the Lease: patch widgets.example.test/status"),
}


def explore(cluster, name, variant, *flags):
    program = [sys.executable, "-B", str(HERE / "operators.py"), name]
    options = ["--operator", " ".join([*program, variant]), "--recovery=2s", *flags]
    return run(cluster, BINARY, "test", "explore", *options, "--", *program, "test", check=False)


def reproduce(cluster, name):
    seed, effect = BUGS[name]
    done = explore(cluster, name, "planted", "--seed", seed)
    assert done.returncode == 1
    assert effect in done.stdout, done.stdout + done.stderr
    assert re.search(r" [0-9a-f]{32}\b", done.stdout), "no trace ID"


@pytest.fixture(scope="module", autouse=True)
def definition(trireme_server):
    define(trireme_server)


@pytest.mark.parametrize("name", BUGS)
def test_a_seed_shows_its_bug_once_and_leaves_nothing_behind(trireme, name):
    reproduce(trireme, name)
    assert not names(trireme, f"{API}/faults")
    assert names(trireme, f"{API}/checkpoints") == ["pytest"]


@pytest.mark.parametrize("name", BUGS)
def test_the_bug_is_found_and_its_twin_is_not_flagged(trireme, name):
    planted = explore(trireme, name, "planted")
    assert f"--seed {BUGS[name][0]}" in planted.stdout, planted.stdout + planted.stderr
    corrected = explore(trireme, name, "corrected")
    assert corrected.returncode == 0, corrected.stdout + corrected.stderr


@pytest.mark.parametrize("name", BUGS)
def test_a_seed_shows_its_bug_ten_times_in_ten(trireme, name):
    for _ in range(10):
        reproduce(trireme, name)
