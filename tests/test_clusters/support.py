"""What the tests share."""

import json
import os
import subprocess
import threading
import time
from pathlib import Path

from trireme import ApiError, Cluster

HERE = Path(__file__).parent
BINARY = Path(os.environ["TRIREME_BIN"]) / "trireme"
TOOLS = Path(os.environ["TOOLS"])
DEFAULT = "/api/v1/namespaces/default"
CONFIG_MAPS = f"{DEFAULT}/configmaps"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
WIDGETS = "/apis/example.test/v1/namespaces/default/widgets"
POD = {"containers": [{"name": "main", "image": "trireme.local/echo:1"}]}


def until(check, seconds=60):
    """Returns the first true result of `check`."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            result = check()
            assert result, "the condition is still false"
            return result
        except AssertionError, ApiError, KeyError, OSError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.05)


def run(cluster, *command, check=True, stdin=None):
    environment = {**os.environ, "KUBECONFIG": str(cluster.kubeconfig)}
    done = subprocess.run(command, env=environment, input=stdin, capture_output=True, text=True, timeout=600)
    assert not check or done.returncode == 0, done.stdout + done.stderr
    return done


def kubectl(cluster, arguments, **options):
    return run(cluster, TOOLS / "kubectl", *arguments.split(), **options).stdout


def items(cluster, path):
    return cluster.request("GET", path)["items"]


def names(cluster, path):
    return [item["metadata"]["name"] for item in items(cluster, path)]


def create(cluster, path, name, **fields):
    return cluster.request("POST", path, {**fields, "metadata": {"name": name, **fields.get("metadata", {})}})


def define(cluster, kind="Widget", **spec):
    """Creates a definition, and returns the path of its objects."""
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    spec = {"group": "example.test", "scope": "Namespaced", "names": {"plural": plural, "kind": kind}, **spec}
    create(cluster, DEFINITIONS, f"{plural}.example.test", spec={"versions": [version], **spec})
    path = WIDGETS.replace("widgets", plural)
    until(lambda: cluster.request("GET", path))
    return path


def create_widget(cluster, name, **fields):
    return create(cluster, WIDGETS, name, apiVersion="example.test/v1", kind="Widget", **fields)


def service_account(cluster, name, directory, role="cluster-admin"):
    """A client with the token of a new ServiceAccount. Its `user` is the account's user name."""
    kubectl(cluster, f"create serviceaccount {name}")
    kubectl(cluster, f"create clusterrolebinding {name} --clusterrole {role} --serviceaccount default:{name}")
    config = json.loads(kubectl(cluster, "config view --flatten --minify --output json"))
    config["users"][0]["user"] = {"token": kubectl(cluster, f"create token {name}").strip()}
    file = directory / f"{name}.json"
    file.write_text(json.dumps(config))
    client = Cluster(file)
    client.user = f"system:serviceaccount:default:{name}"
    return client


def without_versions(objects):
    stripped = ({**item, "metadata": {**item["metadata"], "resourceVersion": None}} for item in objects)
    return {f"{item['metadata'].get('namespace')}/{item['metadata']['name']}": item for item in stripped}


def everything(cluster, skip=("leases",)):
    """Every list, without resource versions."""
    groups = cluster.request("GET", "/apis")["groups"]
    versions = [group["preferredVersion"]["groupVersion"] for group in groups if group["name"] != "testing.trireme.dev"]
    lists = {}
    for prefix in ["/api/v1", *(f"/apis/{version}" for version in versions)]:
        for resource in cluster.request("GET", prefix)["resources"]:
            if "watch" in resource["verbs"] and resource["name"] not in skip:
                path = f"{prefix}/{resource['name']}"
                lists.update({f"{path}/{key}": item for key, item in without_versions(items(cluster, path)).items()})
    return lists


class Informer:
    """Lists once, and then follows one watch. It never lists again, and records events that make no sense."""

    def __init__(self, cluster, path):
        listed = cluster.request("GET", path)
        self.objects = {item["metadata"]["uid"]: item for item in listed["items"]}
        self.problems = []
        self.version = int(listed["metadata"]["resourceVersion"])
        events = cluster.watch(f"{path}?watch=true&resourceVersion={self.version}")
        threading.Thread(target=self.follow, args=[events], daemon=True).start()

    def follow(self, events):
        try:
            for event in events:
                self.apply(event["type"], event["object"])
            self.problems.append("the watch has ended")
        except Exception as error:
            self.problems.append(repr(error))

    def apply(self, change, item):
        uid = item["metadata"]["uid"]
        version = int(item["metadata"]["resourceVersion"])
        if (change == "ADDED") == (uid in self.objects) or version < self.version:
            self.problems.append(f"{change} {item['metadata']}")
        self.version = version
        if change == "DELETED":
            del self.objects[uid]
        else:
            self.objects[uid] = item

    def agrees(self, cluster, path):
        def versions(objects):
            return {item["metadata"]["uid"]: item["metadata"]["resourceVersion"] for item in objects}

        assert not self.problems
        return versions(list(self.objects.values())) == versions(items(cluster, path))
