# Upstream's kube-proxy and CoreDNS, and a Pod network of the CNI reference plugins that a DaemonSet installs. They replace the built-in
# components in `cargo xtask conformance --stock-network`.
#
# The Pods run on the host's libraries and tools. @TOOLS@ is the directory of the binaries, and @SERVER@ the API server's URL.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: stock-network, namespace: kube-system}}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: stock-network}
    rules: [{apiGroups: [""], resources: [namespaces, pods], verbs: [list, watch]}]
  - &binding
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: stock-network}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: stock-network}
    subjects: [{kind: ServiceAccount, name: stock-network, namespace: kube-system}]
  - <<: *binding
    metadata: {name: stock-network-proxy}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:node-proxier"}
  - apiVersion: v1
    kind: ConfigMap
    metadata: {name: stock-network, namespace: kube-system}
    data:
      kubeconfig: |
        apiVersion: v1
        kind: Config
        current-context: default
        clusters: [{name: default, cluster: {server: "@SERVER@", certificate-authority: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}}]
        users: [{name: default, user: {tokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token}}]
        contexts: [{name: default, context: {cluster: default, user: default}}]
      Corefile: |
        .:53 {
            errors
            ready
            kubernetes cluster.local in-addr.arpa ip6.arpa {
                pods insecure
                ttl 30
            }
        }
      install.sh: |
        set -eu
        nodes=$(/tools/kubectl --kubeconfig=/config/kubeconfig get nodes \
            -o 'jsonpath={range .items[*]}{.metadata.name} {.spec.podCIDR} {.status.addresses[?(@.type=="InternalIP")].address}{"\n"}{end}')
        echo "$nodes" | while read -r name range address; do
            [ -n "$address" ]
            if [ "$name" != "$NODE" ]; then
                ip route replace "$range" via "$address"
                continue
            fi
            cp /opt/cni/bin/bridge /opt/cni/bin/installed-bridge
            cat >/etc/cni/net.d/.reference <<END
        {"cniVersion": "1.0.0", "name": "reference", "plugins": [
          {"type": "installed-bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
           "ipam": {"type": "host-local", "subnet": "$range", "dataDir": "/var/lib/cni/$NODE"}},
          {"type": "portmap", "capabilities": {"portMappings": true}}]}
        END
            mv /etc/cni/net.d/.reference /etc/cni/net.d/10-reference.conflist
        done
        echo 1 >/proc/sys/net/ipv4/ip_forward
        echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables
  - apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: kube-proxy, namespace: kube-system}
    spec:
      selector: {matchLabels: {k8s-app: kube-proxy}}
      template:
        metadata: {labels: {k8s-app: kube-proxy}}
        spec:
          hostNetwork: true
          serviceAccountName: stock-network
          tolerations: [{operator: Exists}]
          initContainers:
            - &container
              name: install-cni
              image: trireme.local/pause:1
              command: [/usr/bin/sh, /config/install.sh]
              env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}, {name: PATH, value: "/usr/sbin:/usr/bin"}]
              securityContext: {privileged: true, runAsUser: 0}
              volumeMounts:
                - &tools {name: tools, mountPath: /tools, readOnly: true}
                - &config {name: config, mountPath: /config}
                - {name: usr, mountPath: /usr, readOnly: true}
                - {name: lib, mountPath: /lib, readOnly: true}
                - {name: lib64, mountPath: /lib64, readOnly: true}
                - {name: cni-bin, mountPath: /opt/cni/bin}
                - {name: cni-conf, mountPath: /etc/cni/net.d}
          containers:
            - <<: *container
              name: kube-proxy
              command:
                - /tools/kube-proxy
                - --kubeconfig=/config/kubeconfig
                - --hostname-override=$(NODE)
                - --proxy-mode=nftables
                - --cluster-cidr=10.244.0.0/16
                # These are the host's settings.
                - --conntrack-max-per-core=0
                - --conntrack-tcp-timeout-established=0
                - --conntrack-tcp-timeout-close-wait=0
          volumes:
            - &tools-volume {name: tools, hostPath: {path: "@TOOLS@"}}
            - &config-volume {name: config, configMap: {name: stock-network}}
            - {name: usr, hostPath: {path: /usr}}
            - {name: lib, hostPath: {path: /lib}}
            - {name: lib64, hostPath: {path: /lib64}}
            - {name: cni-bin, hostPath: {path: /opt/cni/bin}}
            - {name: cni-conf, hostPath: {path: /etc/cni/net.d}}
  - apiVersion: apps/v1
    kind: Deployment
    metadata: {name: coredns, namespace: kube-system}
    spec:
      selector: {matchLabels: {k8s-app: kube-dns}}
      template:
        metadata: {labels: {k8s-app: kube-dns}}
        spec:
          serviceAccountName: stock-network
          dnsPolicy: Default
          containers:
            - name: coredns
              image: trireme.local/pause:1
              command: [/tools/coredns, -conf, /config/Corefile]
              securityContext: {runAsUser: 0}
              readinessProbe: {httpGet: {path: /ready, port: 8181}, periodSeconds: 1}
              volumeMounts: [*tools, *config]
          volumes: [*tools-volume, *config-volume]
  - apiVersion: v1
    kind: Service
    metadata: {name: kube-dns, namespace: kube-system, labels: {k8s-app: kube-dns}}
    spec:
      clusterIP: 10.96.0.10
      selector: {k8s-app: kube-dns}
      ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53}]
