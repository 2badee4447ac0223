"""Four small operators of Widgets, each with a planted bug and a corrected twin.

Usage: operators.py NAME planted|corrected runs one, and operators.py NAME test runs its test.
"""

import contextlib
import os
import sys
import threading
import time
from datetime import UTC, datetime
from pathlib import Path

from support import CONFIG_MAPS, WIDGETS, Informer, create, create_widget, items, names, until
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
    widgets = Informer(cluster, WIDGETS)
    config_maps = Informer(cluster, CONFIG_MAPS)
    if reconcile is lost_lease:
        threading.Thread(target=lead, daemon=True).start()
    while True:
        for widget in list(widgets.objects.values()):
            with contextlib.suppress(ApiError):
                reconcile(widget, list(config_maps.objects.values()))
        # The caches catch up in this time, unless their events are held.
        time.sleep(0.3)


def test(name):
    create_widget(cluster, "a")
    until(lambda: cluster.request("GET", f"{WIDGETS}/a")["status"], 20)
    if name == "early_finalizer":
        cluster.request("DELETE", f"{WIDGETS}/a")
        until(lambda: not names(cluster, WIDGETS), 20)


handled = set()
renewals = []
if sys.argv[2] == "test":
    test(sys.argv[1])
else:
    operate(globals()[sys.argv[1]])
