# The full stack: `docker compose up`, then Jaeger at http://localhost:16686. See docs/start/compose.md.

name: trireme

x-service: &service
  restart: unless-stopped
  # So that a burst of Pod starts does not starve the control plane. This is eight times a node's CPU weight on cgroup v1, and three
  # to five times on cgroup v2, depending on runc's version.
  cpu_shares: &priority 8192
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment: &environment
    # For Prometheus.
    TRIREME_METRICS_PORT: 10280
    TRIREME_OTLP_ENDPOINT: http://jaeger:4317
    TRIREME_TRACE_DETAIL: ${TRIREME_TRACE_DETAIL:-compact}
    TRIREME_TRACE_NAMES: ${TRIREME_TRACE_NAMES:-workload}
  # The images are built here, unless TRIREME_IMAGES names a repository to pull them from.
  extends: &pull-policy
    file: images/pull-policy.yml
    service: image${TRIREME_IMAGES:+_published}

# Every image has the same arguments, so that they share one compilation.
x-build-args: &build-args
  CARGO_BUILD_JOBS: ${CARGO_BUILD_JOBS:-default}
  NPM_CONFIG_REGISTRY: ${NPM_CONFIG_REGISTRY:-}
  TRIREME_COMMIT: ${TRIREME_COMMIT:-}
  TRIREME_PROFILE: ${TRIREME_PROFILE:-release}

x-health: &health
  interval: 5s
  timeout: 10s
  retries: 6
  # A first start can take minutes on a busy machine, and `up` fails as soon as a service is marked unhealthy.
  start_period: 5m

# Docker passes its proxy settings to every container, and BusyBox's wget has no flag to ignore them in a health check.
x-direct: &direct
  http_proxy: ""
  HTTP_PROXY: ""

x-store: &store
  <<: *service
  image: ${TRIREME_IMAGES:-trireme.local}/store:0.2.0
  depends_on:
    pki:
      condition: service_completed_successfully
  # A member's name is its hostname.
  entrypoint: [sh, -c]
  command:
    - >-
      exec trireme-store
      --name=$$HOSTNAME
      --data-dir=/var/lib/trireme/store
      --initial-cluster=store-1=https://store-1:2380,store-2=https://store-2:2380,store-3=https://store-3:2380
      --initial-cluster-token=trireme
      --started-marker=/marker/store-started
      --quota-backend-bytes=${TRIREME_STORE_QUOTA:-1073741824}
      --listen-client-urls=https://0.0.0.0:2379
      --advertise-client-urls=https://$$HOSTNAME:2379
      --listen-peer-urls=https://0.0.0.0:2380
      --initial-advertise-peer-urls=https://$$HOSTNAME:2380
      --listen-metrics-urls=http://127.0.0.1:2381
      --cert-file=/pki/store-$$HOSTNAME.crt
      --key-file=/pki/store-$$HOSTNAME.key
      --client-cert-auth=true
      --trusted-ca-file=/pki/store-ca.crt
      --peer-cert-file=/pki/store-$$HOSTNAME.crt
      --peer-key-file=/pki/store-$$HOSTNAME.key
      --peer-trusted-ca-file=/pki/store-ca.crt
      --nats-url=tls://nats:4222
      --nats-ca-file=/pki/store-ca.crt
      --nats-cert-file=/pki/store-$$HOSTNAME.crt
      --nats-key-file=/pki/store-$$HOSTNAME.key
  healthcheck:
    <<: *health
    test: [CMD, wget, --no-proxy, -qO, /dev/null, "http://127.0.0.1:2381/readyz"]
  deploy:
    resources:
      limits:
        # The data is held in memory, and a member needs up to three times its quota.
        memory: ${TRIREME_STORE_MEMORY:-4g}

services:
  # Generates missing keys and certificates, and copies each service's into its own volume.
  pki:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/pki:0.2.0
    build:
      target: pki
      args: *build-args
    restart: "no"
    network_mode: none
    command:
      - --dir=/pki
      - --shares=/shares
      - --server=https://balancer:6443
      - --admin-server=https://127.0.0.1:${TRIREME_API_PORT:-6443}
      - --api-addresses=balancer
      - --store-members=store-1=store-1,store-2=store-2,store-3=store-3
      - --bus-addresses=nats
      - --recorder-addresses=recorder
      - --database-addresses=postgres
      - --node-pool=${TRIREME_NETWORK:-10.87}.255.0/27
    volumes:
      - pki:/pki
      - pki-store-1:/shares/store-1
      - pki-store-2:/shares/store-2
      - pki-store-3:/shares/store-3
      - pki-bus:/shares/bus
      - pki-apiserver:/shares/apiserver
      - pki-scheduler:/shares/scheduler
      - pki-controllers:/shares/controllers
      - pki-dns:/shares/dns
      - pki-metrics-server:/shares/metrics-server
      - pki-cloud-controller:/shares/cloud-controller
      - pki-recorder:/shares/recorder
      - pki-console:/shares/console
      - pki-postgres:/shares/postgres
      - pki-node:/shares/node
      - pki-cli:/shares/cli

  store-1:
    <<: *store
    # Builds the image for all three members. Separate builds would race for the tag.
    build:
      target: store
      args: *build-args
    hostname: store-1
    volumes: ["store-1:/var/lib/trireme", "pki-store-1:/pki:ro", "marker:/marker"]
  store-2:
    <<: *store
    hostname: store-2
    volumes: ["store-2:/var/lib/trireme", "pki-store-2:/pki:ro", "marker:/marker"]
  store-3:
    <<: *store
    hostname: store-3
    volumes: ["store-3:/var/lib/trireme", "pki-store-3:/pki:ro", "marker:/marker"]

  # The watch event bus. Store members publish, API servers subscribe, and no other client is authorized.
  nats:
    image: nats:2.12.1-alpine
    cpu_shares: *priority
    environment: *direct
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    user: "65532:65532"
    command: [nats-server, --config=/pki/nats.conf]
    volumes: ["pki-bus:/pki:ro"]
    depends_on:
      pki:
        condition: service_completed_successfully
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:8222/healthz"]
    deploy:
      resources:
        limits:
          memory: 256m

  apiserver:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/apiserver:0.2.0
    build:
      target: apiserver
      args: *build-args
    # Waits only until the members have started, not until they are healthy: any two are enough, and the API server waits for them itself.
    depends_on: [store-1, store-2, store-3]
    command:
      - --etcd-servers=https://store-1:2379,https://store-2:2379,https://store-3:2379
      - --etcd-cafile=/pki/store-ca.crt
      - --etcd-certfile=/pki/apiserver-store-client.crt
      - --etcd-keyfile=/pki/apiserver-store-client.key
      - --nats-url=tls://nats:4222
      - --nats-ca-file=/pki/store-ca.crt
      - --nats-cert-file=/pki/apiserver-store-client.crt
      - --nats-key-file=/pki/apiserver-store-client.key
      - --tls-cert-file=/pki/apiserver.crt
      - --tls-private-key-file=/pki/apiserver.key
      - --client-ca-file=/pki/ca.crt
      - --token-auth-file=/pki/tokens.csv
      - --service-account-key-file=/pki/sa.pub
      - --service-account-signing-key-file=/pki/sa.key
      - --service-account-issuer=https://kubernetes.default.svc.cluster.local
      - --service-cluster-ip-range=10.96.0.0/16
      - --authorization-mode=Node,RBAC
      - --enable-bootstrap-token-auth
      - --kubelet-client-certificate=/pki/apiserver-kubelet-client.crt
      - --kubelet-client-key=/pki/apiserver-kubelet-client.key
      - --kubelet-certificate-authority=/pki/ca.crt
      - --kubelet-preferred-address-types=InternalIP,Hostname
      - --requestheader-client-ca-file=/pki/front-proxy-ca.crt
      - --proxy-client-cert-file=/pki/front-proxy-client.crt
      - --proxy-client-key-file=/pki/front-proxy-client.key
      - --requestheader-allowed-names=front-proxy-client
      - --requestheader-username-headers=X-Remote-User
      - --requestheader-uid-headers=X-Remote-Uid
      - --requestheader-group-headers=X-Remote-Group
      - --requestheader-extra-headers-prefix=X-Remote-Extra-
      - --encryption-provider-config=/pki/encryption.yaml
      - --audit-policy-file=/pki/audit-policy.yaml
      - --audit-webhook-config-file=/pki/audit-webhook.kubeconfig
      - --audit-webhook-mode=batch
      - --audit-webhook-batch-max-wait=1s
      - --audit-webhook-batch-throttle-enable=false
      - --audit-webhook-initial-backoff=5s
      - --enable-change-feed
      - --enable-checkpoints
      - --enable-faults=${TRIREME_FAULTS:-false}
    volumes: ["pki-apiserver:/pki:ro"]
    healthcheck:
      <<: *health
      test: [CMD, wget, --no-proxy, -qO, /dev/null, --ca-certificate=/pki/ca.crt, "https://localhost:6443/readyz"]
    deploy:
      replicas: 2
      resources:
        limits:
          memory: 1g

  # Load-balances the API servers, and forwards the published node ports from the host.
  balancer:
    image: haproxy:3.2.26-alpine
    cpu_shares: *priority
    environment: *direct
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # The image's default stop signal waits for clients to disconnect, which watches never do.
    stop_signal: SIGTERM
    # `z` relabels the file for SELinux, which `configs` does not.
    volumes: ["./images/balancer/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro,z"]
    # Raise this when that file changes, so that `up` replaces the container.
    labels: {trireme.dev/config-version: "4"}
    ports:
      - "127.0.0.1:${TRIREME_API_PORT:-6443}:6443"
      - "127.0.0.1:${TRIREME_NODE_PORTS:-30080-30089}:30080-30089"
    depends_on:
      apiserver: &healthy
        condition: service_healthy
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:8404/healthz"]
    deploy:
      resources:
        limits:
          memory: 256m

  scheduler:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/scheduler:0.2.0
    build:
      target: scheduler
      args: *build-args
    depends_on:
      balancer: *healthy
    command:
      - --kubeconfig=/pki/scheduler.kubeconfig
      - --metrics-advertise-address=0.0.0.0
      - --resources-endpoint=https://balancer:6444
    volumes: ["pki-scheduler:/pki:ro"]
    healthcheck:
      <<: *health
      test: [CMD, wget, --no-proxy, -qO, /dev/null, "http://127.0.0.1:10259/readyz"]
    deploy:
      replicas: 2
      resources:
        limits:
          memory: 512m

  # The controller manager. Its replicas (workers) divide the namespaces: docker compose up --detach --scale controllers=4
  controllers:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/controllers:0.2.0
    build:
      target: controllers
      args: *build-args
    depends_on:
      balancer: *healthy
    command:
      - --kubeconfig=/pki/controllers.kubeconfig
      - --metrics-advertise-address=0.0.0.0
      - --resources-endpoint=https://balancer:6444
      - --use-service-account-credentials=true
      - --allocate-node-cidrs=true
      - --cluster-cidr=${TRIREME_NETWORK:-10.87}.128.0/18
      - --node-monitor-grace-period=40s
      - --root-ca-file=/pki/ca.crt
      - --service-account-private-key-file=/pki/sa.key
      - --cluster-signing-cert-file=/pki/ca.crt
      - --cluster-signing-key-file=/pki/ca.key
    volumes: ["pki-controllers:/pki:ro"]
    healthcheck:
      <<: *health
      test: [CMD, wget, --no-proxy, -qO, /dev/null, "http://127.0.0.1:10257/readyz"]
    deploy:
      resources:
        limits:
          memory: 512m

  # The cluster's DNS. It registers its own endpoint, and Pods reach it at 10.96.0.10.
  dns:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/dns:0.2.0
    build:
      target: dns
      args: *build-args
    depends_on:
      balancer: *healthy
    command:
      - --kubeconfig=/pki/dns.kubeconfig
      - --resources-endpoint=https://balancer:6444
      - --cluster-dns=10.96.0.10
      - --cluster-domain=cluster.local
    # For port 53. Docker sets this by default, but Podman does not.
    sysctls:
      net.ipv4.ip_unprivileged_port_start: 0
    volumes: ["pki-dns:/pki:ro"]
    healthcheck:
      <<: *health
      test: [CMD, wget, --no-proxy, -qO, /dev/null, "http://127.0.0.1:9153/readyz"]
    deploy:
      replicas: ${TRIREME_DNS:-1}
      resources:
        limits:
          memory: 256m

  # Serves metrics.k8s.io, for `kubectl top` and autoscaling.
  metrics-server:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/metrics-server:0.2.0
    build:
      target: metrics-server
      args: *build-args
    depends_on:
      balancer: *healthy
    command:
      - --kubeconfig=/pki/metrics-server.kubeconfig
      - --resources-endpoint=https://balancer:6444
      - --tls-cert-file=/pki/metrics-server-serving.crt
      - --tls-private-key-file=/pki/metrics-server-serving.key
      - --tls-ca-file=/pki/ca.crt
      - --kubelet-certificate-authority=/pki/ca.crt
      - --kubelet-client-certificate=/pki/metrics-server.crt
      - --kubelet-client-key=/pki/metrics-server.key
      - --requestheader-client-ca-file=/pki/front-proxy-ca.crt
      - --requestheader-allowed-names=front-proxy-client
    volumes: ["pki-metrics-server:/pki:ro"]
    healthcheck:
      <<: *health
      test: [CMD, wget, --no-proxy, -qO, /dev/null, "http://127.0.0.1:10263/readyz"]
    deploy:
      replicas: ${TRIREME_METRICS_SERVER:-1}
      resources:
        limits:
          memory: 256m

  # Gives LoadBalancer Services an address and routes it to the nodes; deletes Nodes after a scale-down.
  cloud-controller:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/cloud-controller:0.2.0
    build:
      target: cloud-controller
      args: *build-args
    # It routes the load balancers' addresses, in its own network namespace. Docker grants capabilities to root only.
    user: root
    cap_add: [NET_ADMIN, DAC_READ_SEARCH]
    sysctls:
      net.ipv4.ip_forward: 1
      net.ipv4.fib_multipath_hash_policy: 1
    depends_on:
      balancer: *healthy
      postgres: *healthy
    command:
      - --kubeconfig=/pki/cloud-controller.kubeconfig
      - --resources-endpoint=https://balancer:6444
      - --database-url=postgres://trireme@postgres/trireme?sslmode=verify-full&sslrootcert=/pki/ca.crt
      - --database-password-file=/pki/database-password
      - --cloud-provider=local
      - --instances-dir=/instances
      - --load-balancer-pool=${TRIREME_NETWORK:-10.87}.192.0/24
      - --load-balancer-interface=eth0
      - --publish=80=0.0.0.0:8080,443=0.0.0.0:8443
    ports:
      - "127.0.0.1:${TRIREME_HTTP_PORT:-8080}:8080"
      - "127.0.0.1:${TRIREME_HTTPS_PORT:-8443}:8443"
    volumes: ["pki-cloud-controller:/pki:ro", "instances:/instances:ro"]
    healthcheck:
      <<: *health
      test: [CMD, wget, --no-proxy, -qO, /dev/null, "http://127.0.0.1:10258/readyz"]
    deploy:
      replicas: ${TRIREME_CLOUD_CONTROLLER:-1}
      resources:
        limits:
          memory: 256m

  # Records changes, Events and audit records, for `trireme history` and `trireme audit`.
  recorder:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/recorder:0.2.0
    build:
      target: recorder
      args: *build-args
    depends_on:
      balancer: *healthy
      postgres: *healthy
    command:
      - --kubeconfig=/pki/recorder.kubeconfig
      - --resources-endpoint=https://balancer:6444
      - --database-url=postgres://trireme@postgres/trireme?sslmode=verify-full&sslrootcert=/pki/ca.crt
      - --database-password-file=/pki/database-password
      - --tls-cert-file=/pki/recorder-serving.crt
      - --tls-private-key-file=/pki/recorder-serving.key
      - --tls-ca-file=/pki/ca.crt
      - --requestheader-client-ca-file=/pki/front-proxy-ca.crt
      - --requestheader-allowed-names=front-proxy-client
      - --jaeger-url=http://localhost:${TRIREME_JAEGER_PORT:-16686}
    volumes: ["pki-recorder:/pki:ro"]
    healthcheck:
      <<: *health
      test: [CMD, wget, --no-proxy, -qO, /dev/null, "http://127.0.0.1:10264/readyz"]
    deploy:
      resources:
        limits:
          memory: 512m

  # Browsers reach it through the balancer. To sign in: docker compose run --rm cli trireme console
  console:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/console:0.2.0
    build:
      target: console
      args: *build-args
    depends_on:
      balancer: *healthy
    command:
      - --listen-address=0.0.0.0:8001
      - --server=https://balancer:6443
      - --certificate-authority=/pki/ca.crt
      - --tls-cert-file=/pki/console-serving.crt
      - --tls-private-key-file=/pki/console-serving.key
    volumes: ["pki-console:/pki:ro"]
    healthcheck:
      <<: *health
      test: [CMD, wget, --no-proxy, -qO, /dev/null, "http://127.0.0.1:10267/readyz"]
    deploy:
      resources:
        limits:
          memory: 1g

  # The database of the recorder and the cloud-controller.
  postgres:
    # Existing volumes need this major version, and their indexes need the collations of this Debian release's glibc.
    image: postgres:17.9-bookworm
    environment:
      POSTGRES_USER: trireme
      POSTGRES_PASSWORD_FILE: /pki/database-password
      # The server must own its directory, and the root of the volume belongs to the image's user.
      PGDATA: /var/lib/postgresql/data/pgdata
    restart: unless-stopped
    cpu_shares: *priority
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    user: "65532:65532"
    command: [postgres, --ssl=on, --ssl-cert-file=/pki/postgres.crt, --ssl-key-file=/pki/postgres.key]
    # Podman rejects the options `uid` and `gid`.
    tmpfs: ["/tmp:mode=1777", "/run/postgresql:mode=1777"]
    volumes: ["postgres:/var/lib/postgresql/data", "pki-postgres:/pki:ro"]
    depends_on:
      pki:
        condition: service_completed_successfully
    healthcheck:
      <<: *health
      test: [CMD, pg_isready, --host=127.0.0.1, --username=trireme]
    deploy:
      resources:
        limits:
          memory: 1g

  # A node, with its own containerd: docker compose up --detach --scale node=3
  node:
    image: ${TRIREME_IMAGES:-trireme.local}/node:0.2.0
    build:
      target: node
      args: *build-args
    extends: *pull-policy
    restart: unless-stopped
    privileged: true
    userns_mode: host
    cgroup: private
    init: true
    environment: *environment
    depends_on:
      balancer: *healthy
    command:
      - --pool=${TRIREME_NETWORK:-10.87}.255.0/27
      - --resources-endpoint=https://balancer:6444
      - --instances-dir=/instances
      - --kubelet-dir=/var/lib/kubelet
      - --disable=${TRIREME_DISABLE:-}
      - --registry-hosts=/etc/containerd/certs.d
      - --set=kubelet.docker-config=/etc/docker-login/config.json
      - --set=local-path.default-storage-class=${TRIREME_DEFAULT_STORAGE_CLASS:-true}
      - --set=network.cluster-cidr=${TRIREME_NETWORK:-10.87}.128.0/18
      - --set=proxy.proxy-mode=${TRIREME_PROXY_MODE:-nftables}
      - --set=proxy.cluster-cidr=${TRIREME_NETWORK:-10.87}.128.0/18
      # The balancer reaches node ports at the address that Docker assigned.
      - --set=proxy.nodeport-addresses=${TRIREME_NETWORK:-10.87}.0.0/17,${TRIREME_NETWORK:-10.87}.255.0/27
    tmpfs: [/run, /tmp]
    volumes:
      - nodes:/var/lib/trireme
      - instances:/instances
      - pki-node:/pki:ro
      - /lib/modules:/lib/modules:ro
      - ${TRIREME_REGISTRY_HOSTS:-./images/node/certs.d}:/etc/containerd/certs.d:ro
      - ${TRIREME_CA_CERTIFICATES:-./images/node/ca-certificates}:/usr/local/share/ca-certificates:ro
      - ${TRIREME_DOCKER_CONFIG:-./images/node/docker}:/etc/docker-login:ro
    # Allows 10 s each for the services, the containers and containerd to stop, and 20 s to tear down the Pods' networks.
    stop_grace_period: 50s
    healthcheck:
      <<: *health
      test: [CMD, wget, --no-proxy, -qO, /dev/null, --input-file=/run/trireme-readiness]
    deploy:
      resources:
        limits:
          memory: ${TRIREME_NODE_MEMORY:-4g}

  # Every service's traces, kept for two days: http://localhost:16686
  jaeger:
    image: jaegertracing/jaeger:2.13.0
    environment:
      <<: *direct
      GOMEMLIMIT: 750MiB
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    command: [--config=/etc/jaeger.yaml, --set=extensions.jaeger_query.ui.config_file=/etc/jaeger-ui.json]
    volumes:
      - traces:/tmp
      - ./images/jaeger/config.yaml:/etc/jaeger.yaml:ro,z
      - ./images/jaeger/ui.json:/etc/jaeger-ui.json:ro,z
    # Raise this when one of those files changes, so that `up` replaces the container.
    labels: {trireme.dev/config-version: "1"}
    ports:
      - "127.0.0.1:${TRIREME_JAEGER_PORT:-16686}:16686"
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:13133/status"]
    deploy:
      resources:
        limits:
          memory: 1g

  # Every replica's metrics, and those of Jaeger's Monitor tab, kept for two days. For its address: docker compose port prometheus 9090
  prometheus:
    image: prom/prometheus:v3.6.0
    environment: *direct
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    command:
      - --config.file=/etc/prometheus.yaml
      - --storage.tsdb.path=/tmp/prometheus
      - --storage.tsdb.retention.time=2d
      - --storage.tsdb.retention.size=1GB
      - --log.level=warn
    volumes:
      - metrics:/tmp
      - ./images/prometheus/config.yaml:/etc/prometheus.yaml:ro,z
    # Raise this when that file changes, so that `up` replaces the container.
    labels: {trireme.dev/config-version: "1"}
    ports:
      # A fixed port could be taken, and the stack would then not start.
      - "127.0.0.1:${TRIREME_PROMETHEUS_PORT:-}:9090"
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:9090/-/ready"]
    deploy:
      resources:
        limits:
          memory: 1g

  # kubectl and trireme as the administrator: docker compose run --rm cli kubectl get pods
  cli:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/cli:0.2.0
    build:
      target: cli
      args: *build-args
    restart: "no"
    # Reads the checkout without relabelling it for SELinux.
    security_opt: ["no-new-privileges:true", "label:disable"]
    environment:
      HOME: /tmp
      KUBECONFIG: /pki/cli.kubeconfig
      TRIREME_JAEGER: http://jaeger:16686
      TRIREME_CONSOLE: console:8001
      TRIREME_CONSOLE_URL: "127.0.0.1:${TRIREME_API_PORT:-6443}"
      NO_PROXY: balancer,jaeger
      no_proxy: balancer,jaeger
    tmpfs: [/tmp]
    volumes: ["pki-cli:/pki:ro", ".:/workspace:ro"]
    working_dir: /workspace
    # `up` builds the image but starts no container.
    deploy:
      replicas: 0

  # Installs Traefik in the cluster, and is healthy from then on: docker compose --profile ingress up --detach --wait
  ingress:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/cli:0.2.0
    profiles: [ingress]
    restart: "no"
    init: true
    depends_on:
      node: *healthy
    security_opt: ["no-new-privileges:true", "label:disable"]
    environment:
      HOME: /tmp
      KUBECONFIG: /pki/cli.kubeconfig
      NO_PROXY: balancer
      no_proxy: balancer
    # `up --wait` fails when a container exits, even successfully.
    command: [sh, -c, "sh /ingress/install.sh /crds && touch /tmp/installed && exec sleep infinity"]
    tmpfs: [/tmp]
    volumes:
      - pki-cli:/pki:ro
      - ./cli/src/up/addons/ingress:/ingress:ro
      - ${TRIREME_GATEWAY_API_CRDS:-./cli/src/up/addons/ingress}:/crds:ro
    healthcheck:
      <<: *health
      test: [CMD, test, -f, /tmp/installed]
      start_period: 10m

  # docker compose run --rm -T backup > cluster.backup. See docs/guides/backup.md.
  backup: &backup
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/pki:0.2.0
    profiles: [manual]
    restart: "no"
    # The backup goes to standard output, so Docker's log would hold a copy of it.
    logging:
      driver: none
    environment: [TRIREME_BACKUP_PASSPHRASE]
    entrypoint: &backup-command
      - trireme
      - backup
      - --endpoints=https://store-1:2379,https://store-2:2379,https://store-3:2379
      - --pki-dir=/pki
    command: ["-"]
    volumes: ["pki:/pki:ro"]

  # Restores a backup into empty volumes: docker compose run --rm -T restore < cluster.backup
  restore:
    <<: *backup
    build:
      target: pki
      args: *build-args
    network_mode: none
    entrypoint: [trireme, restore, "-", --pki-dir=/pki, "--data-dirs=/members/1/store,/members/2/store,/members/3/store"]
    command: []
    volumes: ["pki:/pki", "store-1:/members/1", "store-2:/members/2", "store-3:/members/3"]

  # docker compose up --detach scheduled-backup
  scheduled-backup:
    <<: *service
    image: ${TRIREME_IMAGES:-trireme.local}/pki:0.2.0
    profiles: [backup]
    init: true
    # It writes to a host directory, which any user may own.
    user: root
    cap_add: [DAC_OVERRIDE]
    environment: [TRIREME_BACKUP_PASSPHRASE]
    entrypoint: *backup-command
    command: [/backups, "--every=${TRIREME_BACKUP_EVERY:-1h}", "--keep=${TRIREME_BACKUP_KEEP:-24}"]
    volumes: ["pki:/pki:ro", "${TRIREME_BACKUP_DIR:-./backups}:/backups:z"]

# Nodes have fixed addresses in x.x.255.0/27, whichever container runs them. Pods use x.x.128.0/18, and their nodes answer ARP for
# them, so API servers reach them without a route. Docker allocates from the lower half of the subnet.
networks:
  default:
    driver_opts:
      com.docker.network.driver.mtu: ${TRIREME_MTU:-1500}
    ipam:
      config:
        - subnet: ${TRIREME_NETWORK:-10.87}.0.0/16
          ip_range: ${TRIREME_NETWORK:-10.87}.0.0/17

volumes:
  store-1:
  store-2:
  store-3:
  # Records that the store has had data, so that no empty one starts after the loss of those three.
  marker:
  nodes:
  instances:
  traces:
  metrics:
  postgres:
  # The CAs and the administrator's kubeconfig. Only `pki` and the backup services mount it.
  pki:
  pki-store-1:
  pki-store-2:
  pki-store-3:
  pki-bus:
  pki-apiserver:
  pki-scheduler:
  pki-controllers:
  pki-dns:
  pki-metrics-server:
  pki-cloud-controller:
  pki-recorder:
  pki-console:
  pki-postgres:
  pki-node:
  pki-cli:
