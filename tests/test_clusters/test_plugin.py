"""Runs pytest as a developer would. The session's server plays that developer's own cluster."""

import sys

import pytest

from support import CONFIG_MAPS, create, names, run

USES_EVERY_CLIENT = """
import asyncio, logging, os, subprocess
import kopf, kr8s, pytest, trireme as package
from kubernetes import client, config
from kubernetes.aio import client as async_client, config as async_config

config.load_kube_config()
EARLY = [client.CoreV1Api(), client.CoreV1Api(config.new_client_from_config())]

def delete(api):
    api.delete_collection_namespaced_config_map("default")

@pytest.fixture(scope="session", autouse=True)
def clean_up():
    delete(client.CoreV1Api())
    yield
    delete(client.CoreV1Api())

def test_without_a_fixture():
    for api in EARLY:
        delete(api)
    subprocess.check_call([os.environ["TOOLS"] + "/kubectl", "delete", "configmaps", "--all"])
    with package.fork() as fork:
        fork.request("GET", "/api/v1/namespaces/default/configmaps/precious")

def test_with_the_fixture(trireme):
    config.load_kube_config()
    delete(client.CoreV1Api())
    asyncio.run(async_config.load_kube_config())
    for server in [
        async_client.Configuration.get_default_copy().host,
        kr8s.api().auth.server,
        kopf.login_via_client(logger=logging.getLogger(), settings=kopf.OperatorSettings()).server,
    ]:
        assert f'"{server}"' in trireme.kubeconfig.read_text()
"""
USES_NO_FIXTURE = """
from kubernetes import client, config

def test_it():
    config.load_kube_config()
    client.CoreV1Api().read_namespaced_config_map("precious", "default")
"""
KEEPS_A_CLIENT = """
import kr8s

API = kr8s.api()

def test_it(trireme):
    for config_map in API.get("configmaps"):
        config_map.delete()
"""


@pytest.mark.parametrize(
    ("source", "expected"),
    [(USES_EVERY_CLIENT, "2 passed"), (USES_NO_FIXTURE, "1 passed"), (KEEPS_A_CLIENT, "may lead to your own cluster")],
    ids=["redirected", "untouched", "refused"],
)
def test_the_developers_cluster_keeps_its_objects(trireme, tmp_path, source, expected):
    create(trireme, CONFIG_MAPS, "precious")
    (tmp_path / "test_it.py").write_text(source)
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = -p trireme.fixtures --tb=short\n")
    done = run(trireme, sys.executable, "-B", "-m", "pytest", tmp_path, check=False)
    assert "precious" in names(trireme, CONFIG_MAPS)
    assert expected in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize("attempt", [1, 2])
def test_a_tests_checkpoint_ends_with_it(trireme, attempt):
    assert trireme.checkpoint("installed")["metadata"]["name"] == "installed"
