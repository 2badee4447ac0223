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
    wait_for(
        "the default service account",
        core.list_namespaced_service_account,
        lambda account: account.metadata.name == "default",
    )
    crud(core)
    pod_exec(core)
    custom_resources(core.api_client, definition)


def crud(core):
    """Creates, reads, patches in two ways, and deletes."""
    settings = client.V1ConfigMap(metadata=client.V1ObjectMeta(name="settings"), data={"colour": "red", "size": "1"})
    created = core.create_namespaced_config_map(NAMESPACE, settings)
    assert created.metadata.uid and created.data == settings.data, created
    try:
        core.create_namespaced_config_map(NAMESPACE, settings)
        raise AssertionError("a duplicate was not rejected")
    except client.ApiException as error:
        assert error.status == 409 and "AlreadyExists" in error.body, error

    merged = core.patch_namespaced_config_map("settings", NAMESPACE, {"data": {"colour": "blue", "size": None}})
    assert merged.data == {"colour": "blue"}, merged.data
    steps = [{"op": "test", "path": "/data/colour", "value": "blue"}, {"op": "add", "path": "/data/size", "value": "2"}]
    patched = core.patch_namespaced_config_map("settings", NAMESPACE, steps)
    assert patched.data == {"colour": "blue", "size": "2"}, patched.data

    core.delete_namespaced_config_map("settings", NAMESPACE)
    remaining = core.list_namespaced_config_map(NAMESPACE, field_selector="metadata.name=settings")
    assert remaining.items == [], remaining.items


def pod_exec(core):
    """Runs commands in a container, and checks their output, input and exit codes."""
    container = client.V1Container(
        name="echo", image="trireme.local/echo:1", env=[client.V1EnvVar(name="GREETING", value="good morning")]
    )
    pod = client.V1Pod(metadata=client.V1ObjectMeta(name="echo"), spec=client.V1PodSpec(containers=[container]))
    core.create_namespaced_pod(NAMESPACE, pod)
    wait_for("a ready Pod", core.list_namespaced_pod, is_ready, field_selector="metadata.name=echo")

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


def custom_resources(api, definition):
    """Defines a kind and uses it through discovery; two managers that apply the same field conflict."""
    utils.create_from_yaml(api, definition, apply=True)
    kinds = dynamic.DynamicClient(api).resources
    definitions = kinds.get(api_version="apiextensions.k8s.io/v1", kind="CustomResourceDefinition")
    for event in definitions.watch(name="greetings.clients.trireme.test", timeout=TIMEOUT):
        if has_condition(event["object"].to_dict(), "Established"):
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
        raise AssertionError("an empty text was not rejected")
    except UnprocessibleEntityError as error:
        assert "spec.text in body should be at least 1 chars long" in error.summary(), error.summary()

    greetings.server_side_apply(greeting("good morning"), field_manager="one")
    try:
        greetings.server_side_apply(greeting("good evening"), field_manager="two")
        raise AssertionError("applying another manager's field did not conflict")
    except ConflictError as error:
        assert 'conflict with "one"' in error.summary(), error.summary()
    forced = greetings.server_side_apply(greeting("good evening"), field_manager="two", force_conflicts=True)
    assert forced.spec.text == "good evening", forced

    status = {"metadata": {"name": "hello"}, "status": {"observedGeneration": forced.metadata.generation}}
    greetings.status.patch(status, namespace=NAMESPACE, content_type="application/merge-patch+json")
    read = greetings.get(name="hello", namespace=NAMESPACE)
    assert read.status.observedGeneration == read.metadata.generation == 2, read

    greetings.delete(name="hello", namespace=NAMESPACE)
    assert greetings.get(namespace=NAMESPACE).items == []


def wait_for(description, list_func, predicate, **selection):
    """Watches until an object satisfies the predicate."""
    for event in watch.Watch().stream(list_func, NAMESPACE, timeout_seconds=TIMEOUT, **selection):
        if event["type"] != "DELETED" and predicate(event["object"]):
            return
    raise AssertionError(f"{description}: not seen within {TIMEOUT} s")


def is_ready(pod):
    return has_condition(pod.to_dict(), "Ready")


def has_condition(obj, condition):
    """Whether a condition of an object is True."""
    conditions = (obj.get("status") or {}).get("conditions") or []
    return any(entry["type"] == condition and entry["status"] == "True" for entry in conditions)


if __name__ == "__main__":
    main(*sys.argv[1:])
