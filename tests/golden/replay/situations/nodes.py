"""The objects that a simulated kubelet registers."""

from datetime import UTC, datetime

from replay.values import Object

HEALTHY = [
    ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
    ("Ready", "True", "KubeletReady", "kubelet is posting ready status"),
]
DEFAULT_CAPACITY = {"cpu": "4", "memory": "8Gi", "pods": "110", "ephemeral-storage": "100Gi"}


def timestamp(precision: str = "seconds") -> str:
    return datetime.now(UTC).isoformat(timespec=precision).replace("+00:00", "Z")


def healthy_conditions() -> list[Object]:
    times = {"lastHeartbeatTime": timestamp(), "lastTransitionTime": timestamp()}
    return [
        {"type": kind, "status": status, "reason": reason, "message": message, **times}
        for kind, status, reason, message in HEALTHY
    ]


def node(name: str, address: str, namespace: str, options: Object) -> Object:
    """A Node that a label and a taint reserve for the situation in `namespace`."""
    capacity = {resource: options.get(resource, default) for resource, default in DEFAULT_CAPACITY.items()}
    labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": {**labels, "situation": namespace, **options.get("labels", {})}},
        "spec": {
            "taints": [{"key": "situation", "value": namespace, "effect": "NoSchedule"}, *options.get("taints", [])],
            "unschedulable": options.get("unschedulable", False),
        },
        "status": {
            "capacity": capacity,
            "allocatable": capacity,
            "addresses": [{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}],
            "conditions": healthy_conditions(),
            "images": options.get("images", []),
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            "nodeInfo": {
                "machineID": name,
                "systemUUID": name,
                "bootID": name,
                "kernelVersion": "6.1",
                "osImage": "Linux",
                "architecture": "amd64",
                "operatingSystem": "linux",
                "containerRuntimeVersion": "containerd://2.1",
                "kubeletVersion": "v1.37.2",
                "kubeProxyVersion": "",
            },
        },
    }


def lease(name: str) -> Object:
    spec = {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": timestamp("microseconds")}
    return {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}, "spec": spec}
