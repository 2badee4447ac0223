"""An operator with a finalizer, which keeps one ConfigMap for each Widget."""

import kopf
import kubernetes

kubernetes.config.load_kube_config()


@kopf.on.create("widgets")
def created(name, namespace, **_):
    child = {"metadata": {"name": f"widget-{name}"}}
    kopf.adopt(child)
    kubernetes.client.CoreV1Api().create_namespaced_config_map(namespace, child)


@kopf.on.delete("widgets")
def deleted(**_):
    pass
