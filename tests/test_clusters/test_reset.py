import contextlib
import threading
import time

import pytest

import trireme as package
from changes import KINDS, change
from support import (
    BINARY,
    CONFIG_MAPS,
    DEFAULT,
    HERE,
    POD,
    Informer,
    create,
    everything,
    items,
    kubectl,
    names,
    run,
    service_account,
    until,
)
from trireme.cluster import API


@pytest.mark.parametrize("seed", range(2))
def test_any_checkpoint_comes_back_after_random_changes(seed):
    with package.server() as cluster:
        informers = {path: Informer(cluster, path) for path, _ in KINDS}
        saved = {}
        for number, (name, target) in enumerate([("a", "a"), ("b", "a"), ("c", "b"), ("d", "c")]):
            change(cluster, f"{seed}{name}", 30, f"Before{name}")
            # The API server registers a new group within a second, and would do so after the reset too.
            until(lambda: are_groups_registered(cluster))
            saved[name] = everything(cluster)
            cluster.checkpoint(name)
            change(cluster, f"{seed}{number}", 60, f"After{name}")
            cluster.reset(target)
            assert everything(cluster) == saved[target]
            assert not cluster.reset(target, dry_run=True)["status"]["changes"]
        for path, informer in informers.items():
            until(lambda path=path, informer=informer: informer.agrees(cluster, path))


def are_groups_registered(cluster):
    definitions = items(cluster, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions")
    services = items(cluster, "/apis/apiregistration.k8s.io/v1/apiservices")
    return {crd["spec"]["group"] for crd in definitions} <= {service["spec"].get("group") for service in services}


def test_a_dry_run_lists_the_differences_and_changes_nothing(trireme):
    create(trireme, CONFIG_MAPS, "edited", data={"a": "1"})
    run(trireme, BINARY, "test", "checkpoint", "dry")
    trireme.request("PATCH", f"{CONFIG_MAPS}/edited", {"data": {"a": "2"}})
    create(trireme, CONFIG_MAPS, "added")
    lines = run(trireme, BINARY, "test", "reset", "dry", "--dry-run").stdout
    assert "Update   configmaps default/edited  data.a" in lines
    assert "Delete   configmaps default/added" in lines
    assert "added" in names(trireme, CONFIG_MAPS)
    kubectl(trireme, "delete checkpoint dry")
    assert "not found" in run(trireme, BINARY, "test", "reset", "dry", check=False).stderr


def test_a_write_that_a_reset_overtakes_is_rejected(trireme, tmp_path):
    operator = service_account(trireme, "operator", tmp_path)
    trireme.checkpoint("fence")
    codes = []

    def write():
        with pytest.raises(package.ApiError) as rejection:
            create(operator, CONFIG_MAPS, "late")
        codes.append(rejection.value.code)

    with trireme.fault("Delay", operator.user, delay="5s") as fault:
        writer = threading.Thread(target=write)
        writer.start()
        until(lambda: trireme.request("GET", fault)["status"]["injected"])
        trireme.reset("fence")
        writer.join()
    assert codes == [409]
    assert "late" not in names(trireme, CONFIG_MAPS)


def test_the_controllers_leave_nothing_of_work_that_a_reset_interrupts(trireme):
    trireme.checkpoint("busy")
    template = {"metadata": {"labels": {"app": "web"}}, "spec": POD}
    spec = {"replicas": 40, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    for milliseconds in range(0, 200, 25):
        create(trireme, "/apis/apps/v1/namespaces/default/deployments", "web", spec=spec)
        time.sleep(milliseconds / 1000)
        trireme.reset("busy")
        time.sleep(0.3)
        assert not names(trireme, f"{DEFAULT}/pods")
        assert not names(trireme, "/apis/apps/v1/replicasets")


def test_a_reset_starts_a_new_epoch_of_every_shard_lease(trireme):
    def epochs():
        leases = [it["metadata"] for it in items(trireme, "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases")]
        return {it["resourceVersion"] for it in leases if "trireme.dev/selector" in it.get("annotations", {})}

    trireme.checkpoint("epochs")
    create(trireme, CONFIG_MAPS, "added")
    before = until(epochs)
    trireme.reset("epochs")
    # A controller's write is accepted only in the epoch in which it was planned.
    assert not before & epochs()


def test_only_an_administrator_may_use_them(trireme, tmp_path):
    kubectl(trireme, "create clusterrole tester --verb=* --resource=checkpoints,checkpoints/objects,resets,faults")
    tester = service_account(trireme, "tester", tmp_path, role="tester")
    until(lambda: tester.request("GET", f"{API}/checkpoints"))
    for attempt in [
        lambda: tester.checkpoint("mine"),
        lambda: tester.reset("pytest"),
        lambda: tester.fault("Fail", "admin").__enter__(),
        lambda: tester.request("GET", f"{API}/checkpoints/pytest/objects"),
    ]:
        with pytest.raises(package.ApiError, match=r"403.*is not an administrator"):
            attempt()


def test_the_number_of_checkpoints_is_limited_and_a_webhook_cannot_block_a_reset():
    with package.server() as cluster:
        with pytest.raises(package.ApiError, match="16"):
            for number in range(17):
                cluster.checkpoint(f"n{number}")
        assert len(names(cluster, f"{API}/checkpoints")) == 16
        rule = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]}
        webhook = {"name": "a.example.test", "sideEffects": "None", "admissionReviewVersions": ["v1"], "rules": [rule]}
        webhook["clientConfig"] = {"url": "https://127.0.0.1:1/"}
        path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
        create(cluster, path, "broken", webhooks=[webhook])
        with contextlib.suppress(package.ApiError):
            create(cluster, CONFIG_MAPS, "blocked")
        cluster.reset("n0")
        create(cluster, CONFIG_MAPS, "blocked")


def test_a_reset_refuses_to_delete_a_node_pool():
    with package.server() as cluster:
        cluster.checkpoint("without-definition")
        kubectl(cluster, "apply -f -", stdin=(HERE / "../../crates/node-pools/crd.yaml").read_text())
        cluster.checkpoint("without-pool")
        until(lambda: kubectl(cluster, "apply -f -", stdin=(HERE / "../../examples/node-pool/pool.yaml").read_text()))
        for checkpoint in ["without-pool", "without-definition"]:
            with pytest.raises(package.ApiError, match='NodePool "batch" is not in the checkpoint'):
                cluster.reset(checkpoint)
        kubectl(cluster, "delete nodepool batch")
        cluster.reset("without-definition")


def test_the_first_of_many_resets_can_be_undone_whatever_the_number_of_checkpoints():
    with package.server("--apiserver-flag=disposable=false") as cluster:
        for number in range(15):
            cluster.checkpoint(f"n{number}")
        change(cluster, "undo", 30, "Precious")
        saved = everything(cluster)
        undo = [cluster.reset("n0")["status"]["undoCheckpoint"] for _ in range(8)]
        cluster.checkpoint("n15")
        until(lambda: set(undo) & set(names(cluster, f"{API}/checkpoints")) == {undo[0], *undo[-3:]})
        cluster.reset(undo[0])
        assert everything(cluster) == saved
        with pytest.raises(package.ApiError, match=r"405.*kubectl create"):
            cluster.request("PATCH", f"{API}/resets/last", {"spec": {"checkpoint": "n1"}})
