import json
import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

import trireme as package
from support import BINARY, CONFIG_MAPS, DEFAULT, POD, Informer, create, kubectl, names, run, service_account, until

LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"


@pytest.fixture
def operator(trireme, tmp_path):
    return service_account(trireme, "operator", tmp_path)


def test_only_the_chosen_requests_fail(trireme, operator):
    chosen = {"verbs": ["create"], "resources": ["configmaps"], "skip": 1, "times": 1, "code": 503}
    with trireme.fault("Fail", operator.user, **chosen):
        create(trireme, CONFIG_MAPS, "other-user")
        create(operator, f"{DEFAULT}/secrets", "other-resource")
        create(operator, CONFIG_MAPS, "first")
        with pytest.raises(package.ApiError, match=r"503.*Fault"):
            create(operator, CONFIG_MAPS, "second")
        assert "second" not in names(operator, CONFIG_MAPS)
        create(operator, CONFIG_MAPS, "third")
        answer = run(trireme, BINARY, "why", "configmap/third", check=False)
        assert "injects Fail into the configmaps" in answer.stdout + answer.stderr


def test_kubectl_retries_after_429_and_a_kind_is_no_resource(trireme, operator):
    with trireme.fault("Fail", operator.user, resources=["configmaps"], code=429, times=1):
        kubectl(operator, "get configmaps")
    with pytest.raises(package.ApiError, match="unknown field"), trireme.fault("Fail", operator.user, resource=["a"]):
        pass
    with pytest.raises(package.ApiError, match="422"), trireme.fault("Fail", operator.user, resources=["ConfigMap"]):
        pass


def test_a_write_commits_and_then_fails(trireme, operator):
    with trireme.fault("CommitThenFail", operator.user), pytest.raises(package.ApiError, match="504"):
        create(operator, CONFIG_MAPS, "lost")
    assert "lost" in names(operator, CONFIG_MAPS)


def test_a_request_is_delayed(trireme, operator):
    with trireme.fault("Delay", operator.user, delay="500ms"):
        started = time.monotonic()
        names(operator, CONFIG_MAPS)
        assert time.monotonic() - started >= 0.5


def test_the_events_of_an_open_watch_are_held_and_then_it_expires(trireme, operator):
    held = Informer(operator, CONFIG_MAPS)
    other = Informer(trireme, CONFIG_MAPS)
    with trireme.fault("HoldEvents", operator.user, resources=["configmaps"]):
        create(trireme, CONFIG_MAPS, "news")
        until(lambda: other.agrees(trireme, CONFIG_MAPS))
        time.sleep(0.5)
        assert not held.agrees(trireme, CONFIG_MAPS)
    until(lambda: held.agrees(trireme, CONFIG_MAPS))

    events = operator.watch(f"{CONFIG_MAPS}?watch=true")
    next(events)
    with trireme.fault("ExpireWatch", operator.user):
        assert list(events)[-1]["object"]["code"] == 410
    assert not other.problems


def test_a_lease_is_taken_away(trireme, operator):
    lease = create(operator, LEASES, "lock", spec={"holderIdentity": "operator", "leaseDurationSeconds": 5})
    with trireme.fault("TakeLease", operator.user, namespace="default", name="lock"):
        assert operator.request("GET", f"{LEASES}/lock")["spec"]["holderIdentity"] != "operator"
        with pytest.raises(package.ApiError, match="409"):
            operator.request("PUT", f"{LEASES}/lock", lease)


def test_each_use_is_audited(tmp_path):
    policy = tmp_path / "policy"
    policy.write_text(json.dumps({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Metadata"}]}))
    log = tmp_path / "log"
    flags = [f"--apiserver-flag=audit-policy-file={policy}", f"--apiserver-flag=audit-log-path={log}"]
    with package.server("--faults", *flags) as cluster:
        operator = service_account(cluster, "operator", tmp_path)
        cluster.checkpoint("a")
        with cluster.fault("Fail", operator.user) as fault, pytest.raises(package.ApiError):
            create(operator, CONFIG_MAPS, "failed")
        cluster.reset("a")

        def audited():
            events = [json.loads(line) for line in log.read_text().split("\n")[:-1]]
            created = {event["objectRef"]["resource"] for event in events if event["verb"] == "create"}
            assert {"checkpoints", "resets", "faults"} <= created
            return any(fault.split("/")[-1] in str(event.get("annotations")) for event in events)

        until(audited, 10)


def test_a_held_write_commits_and_its_user_gets_no_further(trireme, operator):
    with ThreadPoolExecutor() as pool:
        with trireme.fault("CommitThenHold", operator.user, resources=["configmaps"], times=1):
            first = pool.submit(create, operator, CONFIG_MAPS, "first")
            until(lambda: "first" in names(trireme, CONFIG_MAPS))
            later = pool.submit(create, operator, f"{DEFAULT}/secrets", "later")
            assert not wait([first, later], timeout=2).done
        assert [request.exception().code for request in [first, later]] == [503, 503]
    assert "later" not in names(trireme, f"{DEFAULT}/secrets")


def test_a_conflict_comes_with_an_event_and_spares_an_unconditional_patch(trireme, operator):
    created = create(trireme, CONFIG_MAPS, "a")
    with trireme.fault("Conflict", operator.user):
        with pytest.raises(package.ApiError, match=r"409.*the object has been modified.*Fault"):
            operator.request("PUT", f"{CONFIG_MAPS}/a", created)
        touched = trireme.request("GET", f"{CONFIG_MAPS}/a")
        assert touched["metadata"].pop("resourceVersion") != created["metadata"].pop("resourceVersion")
        assert touched == created
        operator.request("PATCH", f"{CONFIG_MAPS}/a", {"data": {"a": "b"}})


def test_only_a_list_that_allows_it_is_stale(trireme, operator):
    revision = int(create(trireme, CONFIG_MAPS, "old")["metadata"]["resourceVersion"])
    create(trireme, CONFIG_MAPS, "new")
    with trireme.fault("StaleList", operator.user, revision=revision):
        assert {"old", "new"} & set(names(operator, f"{CONFIG_MAPS}?resourceVersion=0&limit=1")) == {"old"}
        assert "new" in names(operator, CONFIG_MAPS)
    with pytest.raises(package.ApiError, match="needs a revision"), trireme.fault("StaleList", operator.user):
        pass


def test_a_lost_response_creates_no_duplicate_of_a_pod_that_admission_renames(trireme):
    group = "/apis/admissionregistration.k8s.io/v1"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}
    rename = '[JSONPatch{op: "replace", path: "/metadata/generateName", value: "team-"}]'
    policy = {
        "reinvocationPolicy": "Never",
        "matchConstraints": {"resourceRules": [rule]},
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": rename}}],
    }
    create(trireme, f"{group}/mutatingadmissionpolicies", "rename", spec=policy)
    create(trireme, f"{group}/mutatingadmissionpolicybindings", "rename", spec={"policyName": "rename"})
    probe = {"metadata": {"generateName": "p-"}, "spec": POD}
    until(lambda: trireme.request("POST", f"{DEFAULT}/pods?dryRun=All", probe)["metadata"]["generateName"] == "team-")

    labels = {"app": "web"}
    spec = {
        "replicas": 3,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": POD},
    }
    controller = "system:serviceaccount:kube-system:replicaset-controller"
    # The controller does not see its Pods, so only the responses can tell it that they exist.
    with (
        trireme.fault("HoldEvents", "system:kube-controller-manager", resources=["pods"]),
        trireme.fault("CommitThenFail", controller, verbs=["create"], resources=["pods"]) as lost,
    ):
        create(trireme, "/apis/apps/v1/namespaces/default/replicasets", "web", spec=spec)
        until(lambda: trireme.request("GET", lost)["status"]["injected"] >= 3)
        time.sleep(1)
        pods = names(trireme, f"{DEFAULT}/pods")
    assert len(pods) == 3 and all(name.startswith("team-") for name in pods), pods
