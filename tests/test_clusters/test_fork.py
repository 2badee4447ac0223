import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

import trireme as package
from changes import change
from support import (
    CONFIG_MAPS,
    DEFAULT,
    POD,
    create,
    create_widget,
    define,
    everything,
    items,
    kubectl,
    names,
    service_account,
)

SECRETS = f"{DEFAULT}/secrets"
PODS = f"{DEFAULT}/pods"


def fork(source, *flags):
    return package.fork("--kubeconfig", str(source.kubeconfig), *flags)


def deploy(cluster):
    kubectl(cluster, "create deployment web --image=web --replicas=2")
    kubectl(cluster, "rollout status deployment web --timeout=60s")


def test_a_fork_has_the_objects_of_its_source():
    with package.server() as source:
        change(source, 0, 100, "Gadget")
        create(source, PODS, "pod", spec=POD)
        source.checkpoint("earlier")
        # Each API server describes itself in these.
        own = ("leases", "endpoints", "endpointslices")
        saved = everything(source, own)
        with fork(source, "--secret-values") as copy:
            assert differing(everything(copy, own), saved) <= {"extension-apiserver-authentication"}
        create(source, CONFIG_MAPS, "later")
        with fork(source, "--secret-values", "--checkpoint", "earlier") as copy:
            assert differing(everything(copy, own), saved) <= {"extension-apiserver-authentication"}


def differing(left, right):
    return {key.rsplit("/")[-1] for key in left.keys() | right.keys() if left.get(key) != right.get(key)}


def test_eight_forks_see_neither_each_other_nor_secret_values(trireme):
    create(trireme, SECRETS, "database", stringData={"password": "hunter2"})
    before = names(trireme, CONFIG_MAPS)
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(8) as pool:
        forks = list(pool.map(lambda _: stack.enter_context(fork(trireme)), range(8)))
        for number, copy in enumerate(forks):
            create(copy, CONFIG_MAPS, f"only-{number}")
        for number, copy in enumerate(forks):
            assert names(copy, CONFIG_MAPS) == [*before, f"only-{number}"]
            assert items(copy, SECRETS)[0]["data"] == {"password": ""}
    assert names(trireme, CONFIG_MAPS) == before


def test_a_fork_is_frozen_unless_it_is_live(trireme):
    deploy(trireme)
    pods = names(trireme, PODS)
    with fork(trireme) as frozen, fork(trireme, "--live") as live:
        for copy in [frozen, live]:
            kubectl(copy, "scale deployment web --replicas=3")
        kubectl(live, "wait deployment web --for=jsonpath={.status.readyReplicas}=3 --timeout=60s")
        assert set(pods) < set(names(live, PODS))
        assert names(frozen, PODS) == pods
    assert names(trireme, PODS) == pods


def test_a_fork_calls_no_webhook_of_its_source(trireme):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = {"url": f"https://127.0.0.1:{listener.getsockname()[1]}/"}
        rule = {"operations": ["CREATE"], "apiGroups": ["example.test"], "apiVersions": ["*"], "resources": ["*"]}
        webhook = {"name": "a.example.test", "sideEffects": "None", "admissionReviewVersions": ["v1"], "rules": [rule]}
        define(trireme)
        for kind in ["validating", "mutating"]:
            path = f"/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations"
            create(trireme, path, "source", webhooks=[{**webhook, "clientConfig": client}])
        with fork(trireme) as copy:
            create_widget(copy, "admitted")
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


def test_a_fork_holds_only_what_its_caller_may_read(trireme, tmp_path):
    create(trireme, SECRETS, "database")
    create(trireme, CONFIG_MAPS, "settings")
    define(trireme)
    create_widget(trireme, "custom")
    kubectl(trireme, "create clusterrole viewer --verb=list --resource=configmaps,widgets")
    viewer = service_account(trireme, "viewer", tmp_path, role="viewer")
    with fork(viewer, "--secret-values") as copy:
        assert "settings" in names(copy, CONFIG_MAPS)
        assert kubectl(copy, "get widgets --output name") == "widget.example.test/custom\n"
        assert not names(copy, SECRETS)
