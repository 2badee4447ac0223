# The node image for kind, with Kubernetes' own kubelet, proxy, control plane and etcd. The network and the provisioner remain
# Trireme's, and there is no recorder.
FROM trireme.local/kind-node:dev AS upstream
COPY bin/coredns images/kind/pack-images.sh /
# This kubelet does not create its root cgroup.
RUN --mount=source=bin,target=/upstream \
    rm -r /var/lib/containerd /usr/local/bin/kubeadm /usr/bin/kubelet && cp /upstream/kubelet /usr/bin/ && /pack-images.sh /upstream \
    && printf '%s\n' KUBELET_TRIREME_ARGS= 'KUBELET_EXTRA_ARGS=--cgroup-root=/ --fail-cgroupv1=false' >/etc/default/kubelet
