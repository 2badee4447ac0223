"""The REST paths of the kinds that situations use."""

KINDS = {
    "api/v1": "ConfigMap Endpoints Event Namespace Node PersistentVolume PersistentVolumeClaim Pod "
    "ReplicationController ResourceQuota Secret Service ServiceAccount",
    "apis/apps/v1": "ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet",
    "apis/autoscaling/v2": "HorizontalPodAutoscaler",
    "apis/batch/v1": "CronJob Job",
    "apis/certificates.k8s.io/v1": "CertificateSigningRequest",
    "apis/coordination.k8s.io/v1": "Lease",
    "apis/discovery.k8s.io/v1": "EndpointSlice",
    "apis/policy/v1": "PodDisruptionBudget",
    "apis/rbac.authorization.k8s.io/v1": "ClusterRole ClusterRoleBinding",
    "apis/scheduling.k8s.io/v1": "PriorityClass",
    "apis/storage.k8s.io/v1": "StorageClass",
}
CLUSTER_SCOPED = {
    "CertificateSigningRequest",
    "ClusterRole",
    "ClusterRoleBinding",
    "Namespace",
    "Node",
    "PersistentVolume",
    "PriorityClass",
    "StorageClass",
}
_PLURALS = {"Endpoints": "endpoints", "PriorityClass": "priorityclasses", "StorageClass": "storageclasses"}
_PREFIXES = {kind: prefix for prefix, kinds in KINDS.items() for kind in kinds.split()}


def url(kind: str, namespace: str = "", name: str = "", subresource: str = "") -> str:
    scope = f"namespaces/{namespace}" if namespace and kind not in CLUSTER_SCOPED else ""
    plural = _PLURALS.get(kind, f"{kind.lower()}s")
    return "".join(f"/{segment}" for segment in (_PREFIXES[kind], scope, plural, name, subresource) if segment)
