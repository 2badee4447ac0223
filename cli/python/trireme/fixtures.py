"""The pytest plugin."""

from collections.abc import Iterator

import pytest

from .cluster import API, Cluster
from .process import server

CHECKPOINT = "pytest"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("trireme_flags", "flags for `trireme test server`, such as --nodes 1", type="args")


@pytest.fixture(scope="session")
def trireme_server(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """One server for the session. Install what all tests need in a fixture that uses it."""
    with server(*pytestconfig.getini("trireme_flags")) as cluster:
        yield cluster


@pytest.fixture
def trireme(trireme_server: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """The session's server, with KUBECONFIG set. What the test changes is undone afterwards."""
    monkeypatch.setenv("KUBECONFIG", str(trireme_server.kubeconfig))
    trireme_server.checkpoint(CHECKPOINT)
    yield trireme_server
    trireme_server.reset(CHECKPOINT)
    trireme_server.request("DELETE", f"{API}/checkpoints/{CHECKPOINT}")
