"""Seeded random changes to a cluster."""

import random

from support import CONFIG_MAPS, DEFAULT, create, define
from trireme import ApiError

KINDS = [
    (CONFIG_MAPS, {}),
    (f"{DEFAULT}/secrets", {"stringData": {"password": "hunter2"}}),
    (f"{DEFAULT}/services", {"spec": {"type": "NodePort", "ports": [{"port": 80}]}}),
    ("/api/v1/namespaces", {}),
    ("/apis/rbac.authorization.k8s.io/v1/clusterroles", {}),
]


def change(cluster, seed, count, new_kind):
    """Defines a kind, and then makes `count` creations, updates and deletions, many of objects with finalizers."""
    generator = random.Random(seed)
    kinds = [*KINDS, (define(cluster, new_kind), {"apiVersion": "example.test/v1", "kind": new_kind})]
    while count:
        path, fields = generator.choice(kinds)
        name = f"random-{generator.randrange(8)}"
        metadata = {"labels": {"n": str(count)}, "finalizers": generator.choice([[], ["example.test/keep"]])}
        try:
            match generator.choice(["create", "create", "update", "delete"]):
                case "create":
                    create(cluster, path, name, metadata=metadata, **fields)
                case "update":
                    cluster.request("PATCH", f"{path}/{name}", {"metadata": metadata})
                case "delete":
                    cluster.request("DELETE", f"{path}/{name}")
            count -= 1
        except ApiError as error:
            # 422: a finalizer cannot be added to an object that is being deleted.
            assert error.code in (404, 409, 422), error
