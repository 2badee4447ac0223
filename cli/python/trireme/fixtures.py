"""The pytest plugin."""

import os
from collections.abc import Iterator

import pytest

from .clients import redirect
from .cluster import API, Cluster
from .process import fork_sources, server

CHECKPOINT = "pytest"
CHECKPOINTS = f"{API}/checkpoints"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("trireme_flags", "flags for `trireme test server`, such as --nodes 1", type="args")


@pytest.fixture(scope="session", autouse=True)
def _trireme_server_first(request: pytest.FixtureRequest) -> None:
    """If any test uses the server, no other fixture or test of the run may reach the user's own cluster by default."""
    if any("trireme_server" in getattr(item, "fixturenames", ()) for item in request.session.items):
        request.getfixturevalue("trireme_server")


@pytest.fixture(scope="session")
def trireme_server(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """One server for the session, and every client's default. Install what all tests need in a fixture that uses it."""
    previous = os.environ.get("KUBECONFIG", "")
    # Until the very end, because other fixtures and hooks may clean up after the server has stopped.
    patch = pytest.MonkeyPatch()
    pytestconfig.add_cleanup(patch.undo)
    with server(*pytestconfig.getini("trireme_flags")) as cluster:
        patch.setitem(fork_sources, str(cluster.kubeconfig), previous)
        redirect(patch, cluster.kubeconfig, previous or "~/.kube/config")
        yield cluster


@pytest.fixture
def trireme(trireme_server: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """The session's server. What the test changes is undone afterwards."""
    monkeypatch.setenv("KUBECONFIG", str(trireme_server.kubeconfig))
    monkeypatch.delitem(fork_sources, str(trireme_server.kubeconfig), raising=False)
    earlier = _checkpoints(trireme_server)
    trireme_server.checkpoint(CHECKPOINT)
    yield trireme_server
    trireme_server.reset(CHECKPOINT)
    for name in _checkpoints(trireme_server) - earlier:
        trireme_server.request("DELETE", f"{CHECKPOINTS}/{name}")


def _checkpoints(cluster: Cluster) -> set[str]:
    return {item["metadata"]["name"] for item in cluster.request("GET", CHECKPOINTS)["items"]}
