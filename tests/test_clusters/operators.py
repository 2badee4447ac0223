"""Small operators of Widgets, each with a planted bug and a corrected twin.

Usage: operators.py NAME planted|corrected runs one, and operators.py NAME test runs its test.
"""

import contextlib
import os
import sys
import threading
import time
import uuid
from datetime import UTC, datetime
from pathlib import Path

from support import CONFIG_MAPS, WIDGETS, create, create_widget, items, names, until
from trireme import ApiError, Cluster

LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
LEASE_SECONDS = 1
FINALIZER = "example.test/cleanup"

cluster = Cluster(Path(os.environ["KUBECONFIG"]))
is_planted = sys.argv[2] == "planted"


def patch(widget, body, subresource=""):
    cluster.request("PATCH", f"{WIDGETS}/{widget['metadata']['name']}{subresource}", body)


def report_ready(widget):
    if "status" not in widget:
        patch(widget, {"status": {"ready": True}}, "/status")


@contextlib.contextmanager
def ignoring(code):
    try:
        yield
    except ApiError as error:
        if error.code != code:
            raise


def is_child(item):
    return item["metadata"]["name"].startswith("child")


def stale_cache(widget, cached):
    """The bug: a child with a generated name is created whenever the cache has none."""
    if not any(map(is_child, cached)):
        with ignoring(409):
            cluster.request("POST", CONFIG_MAPS, {"metadata": {"generateName" if is_planted else "name": "child"}})
    report_ready(widget)


def lost_response(widget, _):
    """The bug: a creation that has failed is assumed to have created nothing."""
    uid = widget["metadata"]["uid"]
    if uid not in handled and (is_planted or not any(map(is_child, items(cluster, CONFIG_MAPS)))):
        cluster.request("POST", CONFIG_MAPS, {"metadata": {"generateName": "child"}})
    handled.add(uid)
    report_ready(widget)


def early_finalizer(widget, _):
    """The bug: the finalizer is removed before the cleanup is done."""
    if "deletionTimestamp" in widget["metadata"]:
        if is_planted:
            patch(widget, {"metadata": {"finalizers": []}})
        with ignoring(404):
            cluster.request("DELETE", f"{CONFIG_MAPS}/child")
        if not is_planted:
            patch(widget, {"metadata": {"finalizers": []}})
    elif "finalizers" not in widget["metadata"]:
        patch(widget, {"metadata": {"finalizers": [FINALIZER]}})
    elif "status" not in widget:
        with ignoring(409):
            create(cluster, CONFIG_MAPS, "child")
        report_ready(widget)


def lost_lease(widget, _):
    """The bug: having once been the leader is enough."""
    if renewals and (is_planted or time.monotonic() - renewals[-1] < LEASE_SECONDS / 2):
        report_ready(widget)


def lost_progress(widget, cached):
    """The bug: the first child is taken as proof that the second exists."""
    if not (is_planted and any(map(is_child, cached))):
        for name in ["child", "child-2"]:
            until(lambda name=name: name in names(cluster, CONFIG_MAPS) or create(cluster, CONFIG_MAPS, name))
    report_ready(widget)


def dropped_conflict(widget, _):
    """The bug: a generation counts as handled although its update has met a conflict."""
    uid = widget["metadata"]["uid"]
    if uid not in handled and "labels" not in widget["metadata"]:
        with ignoring(409 if is_planted else None):
            patch(
                widget, {"metadata": {"labels": {"a": "b"}, "resourceVersion": widget["metadata"]["resourceVersion"]}}
            )
    handled.add(uid)
    report_ready(widget)


def create_child(widget):
    with ignoring(409):
        create(cluster, CONFIG_MAPS, "child", data={"owner": widget["metadata"]["uid"], **widget.get("spec", {})})


def deletion_by_name(widget, cached):
    """The bug: a finalizer deletes the child without checking whose it is."""
    if "deletionTimestamp" in widget["metadata"]:
        for child in filter(is_child, items(cluster, CONFIG_MAPS)):
            if is_planted or child["data"]["owner"] == widget["metadata"]["uid"]:
                cluster.request("DELETE", f"{CONFIG_MAPS}/child")
        patch(widget, {"metadata": {"finalizers": [], "uid": widget["metadata"]["uid"]}})
    elif "finalizers" not in widget["metadata"]:
        patch(widget, {"metadata": {"finalizers": [FINALIZER], "uid": widget["metadata"]["uid"]}})
    else:
        if not any(map(is_child, cached)):
            create_child(widget)
        report_ready(widget)


def missed_pause(widget, cached):
    """The bug: the child is replaced only if the operator sees the Widget paused."""
    if not is_planted:
        # On an older view, it would delete the current child.
        widget = cluster.request("GET", f"{WIDGETS}/{widget['metadata']['name']}")
    child = next(filter(is_child, cached), None)
    is_outdated = child and child["data"].get("size") != widget["spec"]["size"]
    if child and (widget["spec"].get("paused") or (is_outdated and not is_planted)):
        cluster.request("DELETE", f"{CONFIG_MAPS}/child")
    elif not child and not widget["spec"].get("paused"):
        create_child(widget)
    report_ready(widget)


def slow_retry(widget, _):
    """No bug, but it waits for five seconds after an error, and pauses before its last write."""
    for name in ["child", "child-2"]:
        if name not in names(cluster, CONFIG_MAPS):
            try:
                create(cluster, CONFIG_MAPS, name)
            except ApiError:
                time.sleep(5)
                return
            time.sleep(1.5)


def random_name(widget, _):
    """The bug: it does not retry. Its child has a random name."""
    if not handled:
        handled.add(widget["metadata"]["uid"])
        create(cluster, CONFIG_MAPS, f"child-{uuid.uuid4().hex[:8]}", metadata={"labels": {"role": "worker"}})


def system_lock(widget, _):
    """No bug, but it never takes over another process's Lease, which is in kube-system."""
    if not renewals:
        renewals.append(create(cluster, LEASES.replace("default", "kube-system"), "lock"))
    report_ready(widget)


def stuck_status(widget, _):
    """It retries forever, and its status shows how fast its first write was. The bug: that write is not retried."""
    if "status" not in widget:
        is_first = not handled
        handled.add(widget["metadata"]["uid"])
        started = time.monotonic()
        if is_first or not is_planted:
            create_child(widget)
        is_fast = time.monotonic() - started < 0.3
        status = {"first": {"fast": True} if is_fast else {}} if is_first else {"retried": True}
        patch(widget, {"status": status}, "/status")
    patch(widget, {})


def late_resync(widget, _):
    """No bug, but it creates its second child only at a resync, which an error brings forward."""
    with contextlib.suppress(ApiError):
        create_child(widget)
        report_ready(widget)
        time.sleep(6)
    create(cluster, CONFIG_MAPS, "child-2")


def racy_status(widget, cached):
    """The bug: the status says whether the child was in the cache one pass after the first attempt to create it."""
    if handled and "status" not in widget:
        patch(widget, {"status": {"ready": any(map(is_child, cached))}}, "/status")
    handled.add(widget["metadata"]["uid"])
    if not any(map(is_child, cached)):
        create_child(widget)


class Reflector:
    """Like client-go, it accepts a stale list at first, and lists again whenever its watch ends."""

    def __init__(self, path):
        self.objects = {}
        self.load(path, "0")
        threading.Thread(target=self.follow, args=[path], daemon=True).start()

    def load(self, path, version):
        listed = cluster.request("GET", f"{path}?resourceVersion={version}")
        self.objects = {item["metadata"]["name"]: item for item in listed["items"]}
        self.version = listed["metadata"]["resourceVersion"]

    def follow(self, path):
        while True:
            for event in cluster.watch(f"{path}?watch=true&resourceVersion={self.version}"):
                if event["type"] == "DELETED":
                    del self.objects[event["object"]["metadata"]["name"]]
                elif event["type"] != "ERROR":
                    self.objects[event["object"]["metadata"]["name"]] = event["object"]
            self.load(path, "")


def lead():
    """Like client-go, it takes a Lease that it holds already, or that has not changed for its duration."""
    seen, seen_at = None, 0
    while True:
        started = time.monotonic()
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        spec = {"holderIdentity": "operator", "leaseDurationSeconds": LEASE_SECONDS, "renewTime": now}
        with contextlib.suppress(ApiError):
            if not items(cluster, LEASES):
                create(cluster, LEASES, "lock", spec=spec)
                renewals.append(started)
            [lease] = items(cluster, LEASES)
            if lease["spec"] != seen:
                seen, seen_at = lease["spec"], started
            if seen["holderIdentity"] == "operator" or started - seen_at > LEASE_SECONDS:
                cluster.request("PUT", f"{LEASES}/lock", {"metadata": lease["metadata"], "spec": spec})
                renewals.append(started)
        time.sleep(0.1)


def operate(reconcile):
    widgets = Reflector(WIDGETS)
    config_maps = Reflector(CONFIG_MAPS)
    if reconcile is lost_lease:
        threading.Thread(target=lead, daemon=True).start()
    while True:
        for widget in list(widgets.objects.values()):
            with contextlib.suppress(ApiError):
                reconcile(widget, list(config_maps.objects.values()))
        # The caches catch up in this time, unless their events are held.
        time.sleep(0.3)


def test(name):
    widget = create_widget(cluster, "a", spec={"size": "1"})
    if name in ["slow_retry", "random_name"]:
        return
    until(lambda: cluster.request("GET", f"{WIDGETS}/a")["status"], 20)
    if name in ["early_finalizer", "deletion_by_name"]:
        cluster.request("DELETE", f"{WIDGETS}/a")
        until(lambda: not names(cluster, WIDGETS), 20)
    if name == "deletion_by_name":
        create_widget(cluster, "a")
    if name == "missed_pause":
        patch(widget, {"spec": {"paused": True}})
        with contextlib.suppress(AssertionError):
            until(lambda: "child" not in names(cluster, CONFIG_MAPS), 2)
        patch(widget, {"spec": {"paused": None, "size": "2"}})


handled = set()
renewals = []
if sys.argv[2] == "test":
    test(sys.argv[1])
else:
    operate(globals()[sys.argv[1]])
