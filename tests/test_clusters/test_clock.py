import json
from datetime import UTC, datetime, timedelta

import pytest

import trireme as package
from support import BINARY, DEFAULT, POD, Informer, create, items, kubectl, names, run, service_account, until

BATCH = "/apis/batch/v1/namespaces/default"
NODES = "/api/v1/nodes"
PODS = f"{DEFAULT}/pods"
TEMPLATE = {
    "metadata": {"annotations": {"trireme.dev/simulate": "complete"}},
    "spec": {**POD, "restartPolicy": "Never"},
}


@pytest.fixture
def cluster():
    with package.server("--nodes=3", "--clock") as cluster:
        yield cluster


def readiness(node):
    return next(condition for condition in node["status"]["conditions"] if condition["type"] == "Ready")


def test_a_day_gives_24_jobs_and_evicts_only_from_the_silent_node(cluster):
    # Real time passes too, and must not reach a 25th run.
    schedule = {"schedule": f"{(datetime.now(UTC).minute + 30) % 60} * * * *", "timeZone": "Etc/UTC"}
    spec = {**schedule, "successfulJobsHistoryLimit": 30, "jobTemplate": {"spec": {"template": TEMPLATE}}}
    create(cluster, f"{BATCH}/cronjobs", "hourly", spec=spec)
    silent, *healthy = items(cluster, NODES)
    for node in [silent, *healthy]:
        name = node["metadata"]["name"]
        create(cluster, PODS, name, spec={**POD, "nodeName": name})
    kubectl(cluster, "wait pods --all --for=condition=Ready --timeout=60s")
    kubectl(cluster, f"annotate node {silent['metadata']['name']} trireme.dev/simulate=silent")
    nodes = Informer(cluster, NODES)

    assert "24h" in run(cluster, BINARY, "test", "advance", "24h").stdout

    created = [datetime.fromisoformat(job["metadata"]["creationTimestamp"]) for job in items(cluster, f"{BATCH}/jobs")]
    assert len(created) == 24
    assert timedelta(hours=22, minutes=59) < max(created) - min(created) < timedelta(hours=23, minutes=1)
    first, *others = items(cluster, NODES)
    assert readiness(first)["status"] == "Unknown"
    assert [readiness(node) for node in others] == [readiness(node) for node in healthy]
    assert not nodes.problems
    evicted = [pod["metadata"]["name"] for pod in items(cluster, PODS) if "deletionTimestamp" in pod["metadata"]]
    assert silent["metadata"]["name"] in evicted
    assert not {node["metadata"]["name"] for node in healthy} & set(evicted)


def test_a_pod_is_evicted_after_five_minutes_and_not_before(cluster):
    for node in names(cluster, NODES)[:2]:
        cluster.advance("24h")
        create(cluster, PODS, node, spec={**POD, "nodeName": node})
        kubectl(cluster, f"annotate node {node} trireme.dev/simulate=silent")
        cluster.advance("4m")
        assert "deletionTimestamp" not in cluster.request("GET", f"{PODS}/{node}")["metadata"]
        cluster.advance("3m")
        assert "deletionTimestamp" in cluster.request("GET", f"{PODS}/{node}")["metadata"]


def test_tokens_and_finished_jobs_expire(cluster, tmp_path):
    user = service_account(cluster, "user", tmp_path)
    create(user, f"{BATCH}/jobs", "job", spec={"ttlSecondsAfterFinished": 5400, "template": TEMPLATE})
    kubectl(cluster, "wait job/job --for=condition=Complete --timeout=60s")
    cluster.advance("50m")
    assert names(user, f"{BATCH}/jobs") == ["job"]
    cluster.advance("50m")
    until(lambda: not names(cluster, f"{BATCH}/jobs"), 10)
    with pytest.raises(package.ApiError, match="401"):
        names(user, PODS)
    assert json.loads(kubectl(cluster, "get clockadvance last -o json"))["status"]["offsetMillis"] == 6_000_000
