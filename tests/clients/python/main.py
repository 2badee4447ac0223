"""Tests a cluster with the Python client: typed requests, watches, exec, and custom resources.

    main.py KUBECONFIG DEFINITION

DEFINITION is the manifest of the kind Greeting. Exits with 0 if every response matched that of Kubernetes.
"""

import sys

from kubernetes import client, config, dynamic, utils, watch
from kubernetes.dynamic.exceptions import ConflictError, UnprocessibleEntityError
from kubernetes.stream import stream

NAMESPACE = "python"
# The timeout of each step, in seconds.
TIMEOUT = 60


def main(kubeconfig, definition):
    config.load_kube_config(kubeconfig)
    core = client.CoreV1Api()
    core.create_namespace(client.V1Namespace(metadata=client.V1ObjectMeta(name=NAMESPACE)))
    # Pods are rejected until the namespace's default service account exists.
    seen("the account of Pods", core.list_namespaced_service_account, lambda account: account.metadata.name == "default")
    objects(core)
    commands(core)
    unknown_kinds(core.api_client, definition)


def objects(core):
    """Creates, reads, patches in two ways, and deletes."""
    settings = client.V1ConfigMap(metadata=client.V1ObjectMeta(name="settings"), data={"colour": "red", "size": "1"})
    made = core.create_namespaced_config_map(NAMESPACE, settings)
    assert made.metadata.uid and made.data == settings.data, made
    try:
        core.create_namespaced_config_map(NAMESPACE, settings)
        raise AssertionError("a second one was not refused")
    except client.ApiException as refused:
        assert refused.status == 409 and "AlreadyExists" in refused.body, refused

    merged = core.patch_namespaced_config_map("settings", NAMESPACE, {"data": {"colour": "blue", "size": None}})
    assert merged.data == {"colour": "blue"}, merged.data
    steps = [{"op": "test", "path": "/data/colour", "value": "blue"}, {"op": "add", "path": "/data/size", "value": "2"}]
    patched = core.patch_namespaced_config_map("settings", NAMESPACE, steps)
    assert patched.data == {"colour": "blue", "size": "2"}, patched.data

    core.delete_namespaced_config_map("settings", NAMESPACE)
    left = core.list_namespaced_config_map(NAMESPACE, field_selector="metadata.name=settings")
    assert left.items == [], left.items


def commands(core):
    """Runs commands in a container, and checks their output, input and exit codes."""
    container = client.V1Container(
        name="echo", image="trireme.local/echo:1", env=[client.V1EnvVar(name="GREETING", value="good morning")]
    )
    pod = client.V1Pod(metadata=client.V1ObjectMeta(name="echo"), spec=client.V1PodSpec(containers=[container]))
    core.create_namespaced_pod(NAMESPACE, pod)
    seen("a ready Pod", core.list_namespaced_pod, is_ready, field_selector="metadata.name=echo")

    def run(*command, **options):
        options |= {"command": list(command), "stdout": True, "stderr": True, "_request_timeout": TIMEOUT}
        return stream(core.connect_get_namespaced_pod_exec, "echo", NAMESPACE, **options)

    output = run("/echo", "env")
    assert "GREETING=good morning\n" in output, output

    session = run("/echo", "stdin", stdin=True, _preload_content=False)
    session.write_stdin("there and back")
    session.close_channel(0)
    session.run_forever(timeout=TIMEOUT)
    result = (session.read_stdout(), session.read_stderr(), session.returncode)
    assert result == ("there and back", "", 0), (result, session.subprotocol)

    failed = run("/echo", "cat", "/no/such/file", _preload_content=False)
    failed.run_forever(timeout=TIMEOUT)
    assert failed.returncode == 1, failed.returncode


def unknown_kinds(api, definition):
    """Defines a kind and uses it through discovery; two managers that apply the same field conflict."""
    utils.create_from_yaml(api, definition, apply=True)
    kinds = dynamic.DynamicClient(api).resources
    definitions = kinds.get(api_version="apiextensions.k8s.io/v1", kind="CustomResourceDefinition")
    for event in definitions.watch(name="greetings.clients.trireme.test", timeout=TIMEOUT):
        if holds(event["object"].to_dict(), "Established"):
            break
    else:
        raise AssertionError("the kind is not established")

    greetings = kinds.get(api_version="clients.trireme.test/v1", kind="Greeting")

    def greeting(text):
        return {
            "apiVersion": "clients.trireme.test/v1",
            "kind": "Greeting",
            "metadata": {"name": "hello", "namespace": NAMESPACE},
            "spec": {"text": text},
        }

    try:
        greetings.create(greeting(""))
        raise AssertionError("an empty text was not refused")
    except UnprocessibleEntityError as refused:
        assert "spec.text in body should be at least 1 chars long" in refused.summary(), refused.summary()

    greetings.server_side_apply(greeting("good morning"), field_manager="one")
    try:
        greetings.server_side_apply(greeting("good evening"), field_manager="two")
        raise AssertionError("a field of another was taken")
    except ConflictError as refused:
        assert 'conflict with "one"' in refused.summary(), refused.summary()
    taken = greetings.server_side_apply(greeting("good evening"), field_manager="two", force_conflicts=True)
    assert taken.spec.text == "good evening", taken

    status = {"metadata": {"name": "hello"}, "status": {"observedGeneration": taken.metadata.generation}}
    greetings.status.patch(status, namespace=NAMESPACE, content_type="application/merge-patch+json")
    read = greetings.get(name="hello", namespace=NAMESPACE)
    assert read.status.observedGeneration == read.metadata.generation == 2, read

    greetings.delete(name="hello", namespace=NAMESPACE)
    assert greetings.get(namespace=NAMESPACE).items == []


def seen(what, listed, wanted, **selection):
    """Watches until an object is as wanted."""
    for event in watch.Watch().stream(listed, NAMESPACE, timeout_seconds=TIMEOUT, **selection):
        if event["type"] != "DELETED" and wanted(event["object"]):
            return
    raise AssertionError(f"{what}: not seen within {TIMEOUT} s")


def is_ready(pod):
    return holds(pod.to_dict(), "Ready")


def holds(thing, condition):
    """Whether a condition of an object is True."""
    conditions = (thing.get("status") or {}).get("conditions") or []
    return any(known["type"] == condition and known["status"] == "True" for known in conditions)


if __name__ == "__main__":
    main(*sys.argv[1:])
