"""Points the default configuration of Kubernetes clients at a test server.

Setting KUBECONFIG is not enough. The official client reads that variable once, on import, and a test's modules may have
loaded a configuration or created a client before any fixture runs.
"""

import asyncio
import gc
import inspect
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

# The official client, and the asynchronous ones that have its layout.
PACKAGES = ["kubernetes", "kubernetes.aio", "kubernetes_asyncio"]
# In a Pod, clients prefer these to a kubeconfig.
IN_CLUSTER_VARIABLES = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"]


def redirect(patch: pytest.MonkeyPatch, kubeconfig: Path, previous: str) -> None:
    """Replaces the kubeconfig at `previous`, for this process and its children, until `patch` is undone."""
    patch.setenv("KUBECONFIG", str(kubeconfig))
    for name in IN_CLUSTER_VARIABLES:
        patch.delenv(name, raising=False)
    for package in PACKAGES:
        if f"{package}.config" in sys.modules:
            _redirect_official_client(patch, package, str(kubeconfig), previous)
    if "kr8s" in sys.modules and _instances(sys.modules["kr8s._api"].Api):
        _refuse("kr8s")


def _redirect_official_client(patch: pytest.MonkeyPatch, package: str, kubeconfig: str, previous: str) -> None:
    config = sys.modules[f"{package}.config"]
    client = sys.modules[f"{package}.client"]
    for module in [config, config.kube_config]:
        patch.setattr(module, "KUBE_CONFIG_DEFAULT_LOCATION", kubeconfig, raising=False)
    stale = _instances(client.ApiClient)
    if stale:
        merged = config.kube_config.KubeConfigMerger(previous).config
        clusters = (merged.value.get("clusters") if merged else None) or []
        servers = {cluster["cluster"]["server"].rstrip("/") for cluster in clusters}
        servers.add(client.Configuration.get_default_copy().host)
        stale = [api for api in stale if api.configuration.host in servers]

    patch.setattr(client.Configuration, "_default", None)
    loading = config.load_kube_config(kubeconfig)
    if inspect.iscoroutine(loading):
        # This thread's event loop belongs to the tests.
        with ThreadPoolExecutor() as executor:
            executor.submit(asyncio.run, loading).result()
        if stale:
            _refuse(package)
    for api in stale:
        api.__init__()


def _instances(kind: type) -> list[Any]:
    gc.collect()
    return [candidate for candidate in gc.get_objects() if issubclass(type(candidate), kind)]


def _refuse(package: str) -> None:
    pytest.exit(
        f"a client of {package} was created before Trireme's test server started, so it may lead to your own cluster; "
        "create it in a fixture or a test, and not on import",
        returncode=pytest.ExitCode.USAGE_ERROR,
    )
