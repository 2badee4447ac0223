//! The identities in a cluster, with Kubernetes' names.

/// The CA that signs an identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CaName {
    /// `ca.crt`: API server, components, nodes, users.
    Cluster,
    /// `store-ca.crt`: store members and their clients.
    Store,
    /// `front-proxy-ca.crt`: the API server as a client of aggregated API servers.
    FrontProxy,
}

impl CaName {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Cluster, Self::Store, Self::FrontProxy];

    /// The stem of the CA's file names.
    #[must_use]
    pub fn file(self) -> &'static str {
        match self {
            Self::Cluster => "ca",
            Self::Store => "store-ca",
            Self::FrontProxy => "front-proxy-ca",
        }
    }

    pub(crate) fn common_name(self) -> &'static str {
        match self {
            Self::Cluster => "kubernetes",
            Self::Store => "trireme-store-ca",
            Self::FrontProxy => "front-proxy-ca",
        }
    }
}

/// What a certificate may be used for (RFC 5280, extended key usage).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// Client authentication.
    Client,
    /// Server authentication.
    Server,
    /// Both: a store member uses its serving certificate to connect to its peers.
    Both,
}

/// An identity to issue a certificate for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Stem of the files `<file>.crt` and `<file>.key`.
    pub file: String,
    /// The signing CA.
    pub ca: CaName,
    /// The subject's CN: the user name of a client.
    pub common_name: String,
    /// The subject's O: the group of a client.
    pub organization: Option<String>,
    /// The DNS names and IP addresses of a server (its SANs).
    pub addresses: Vec<String>,
    /// Client, server or both.
    pub usage: Usage,
}

impl Identity {
    fn client(file: &str, ca: CaName, common_name: &str, group: Option<&str>) -> Self {
        Self {
            file: file.to_owned(),
            ca,
            common_name: common_name.to_owned(),
            organization: group.map(str::to_owned),
            addresses: Vec::new(),
            usage: Usage::Client,
        }
    }

    fn server(file: &str, common_name: &str, addresses: Vec<String>) -> Self {
        Self { addresses, usage: Usage::Server, ..Self::client(file, CaName::Cluster, common_name, None) }
    }

    /// The API server's serving certificate. The in-cluster names are added to `addresses`.
    #[must_use]
    pub fn apiserver(addresses: &[String], service_address: &str, cluster_domain: &str) -> Self {
        let mut names: Vec<String> =
            ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "localhost"].map(str::to_owned).into();
        names.push(format!("kubernetes.default.svc.{cluster_domain}"));
        names.push("127.0.0.1".to_owned());
        names.push(service_address.to_owned());
        for address in addresses {
            if !names.contains(address) {
                names.push(address.clone());
            }
        }
        Self {
            file: "apiserver".to_owned(),
            ca: CaName::Cluster,
            common_name: "kube-apiserver".to_owned(),
            organization: None,
            addresses: names,
            usage: Usage::Server,
        }
    }

    /// The API server as a client of the store.
    #[must_use]
    pub fn apiserver_store_client() -> Self {
        Self::client("apiserver-store-client", CaName::Store, "kube-apiserver-store-client", None)
    }

    /// The API server as a client of kubelets (upstream's bootstrap binding allows the group `system:masters`).
    #[must_use]
    pub fn apiserver_kubelet_client() -> Self {
        Self::client(
            "apiserver-kubelet-client",
            CaName::Cluster,
            "kube-apiserver-kubelet-client",
            Some("system:masters"),
        )
    }

    /// The API server as a client of aggregated API servers.
    #[must_use]
    pub fn front_proxy_client() -> Self {
        Self::client("front-proxy-client", CaName::FrontProxy, "front-proxy-client", None)
    }

    /// A store member's certificate, for both client and peer connections.
    #[must_use]
    pub fn store_member(name: &str, addresses: &[String]) -> Self {
        let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        names.extend(addresses.iter().filter(|a| !names.contains(a)).cloned().collect::<Vec<_>>());
        Self {
            file: format!("store-{name}"),
            ca: CaName::Store,
            common_name: name.to_owned(),
            organization: None,
            addresses: names,
            usage: Usage::Both,
        }
    }

    /// A NATS server of the bus. The store's CA signs it, because only store members and API servers connect to it.
    #[must_use]
    pub fn bus(addresses: &[String]) -> Self {
        let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        names.extend(addresses.iter().filter(|a| !names.contains(a)).cloned().collect::<Vec<_>>());
        Self {
            file: "bus".to_owned(),
            ca: CaName::Store,
            common_name: "nats".to_owned(),
            organization: None,
            addresses: names,
            usage: Usage::Server,
        }
    }

    /// The store's administrator, for backups and etcdctl.
    #[must_use]
    pub fn operator() -> Self {
        Self::client("operator", CaName::Store, "operator", Some("operators"))
    }

    /// A command on a machine of the control plane, as a client of other machines' agents. No signing request can be for
    /// its group.
    #[must_use]
    pub fn machine_operator() -> Self {
        Self::client("machine-operator", CaName::Cluster, "trireme:operator", Some("system:masters"))
    }

    /// `system:kube-scheduler`.
    #[must_use]
    pub fn scheduler() -> Self {
        Self::client("scheduler", CaName::Cluster, "system:kube-scheduler", None)
    }

    /// `system:kube-controller-manager`.
    #[must_use]
    pub fn controllers() -> Self {
        Self::client("controllers", CaName::Cluster, "system:kube-controller-manager", None)
    }

    /// `system:kube-proxy`.
    #[must_use]
    pub fn proxy() -> Self {
        Self::client("proxy", CaName::Cluster, "system:kube-proxy", Some("system:node-proxier"))
    }

    /// `trireme:network`, the network agent of every node.
    #[must_use]
    pub fn network() -> Self {
        Self::client("network", CaName::Cluster, "trireme:network", None)
    }

    /// `system:kube-dns`.
    #[must_use]
    pub fn dns() -> Self {
        Self::client("dns", CaName::Cluster, "system:kube-dns", None)
    }

    /// `trireme:local-path`, the volume provisioner of every node.
    #[must_use]
    pub fn local_path() -> Self {
        Self::client("local-path", CaName::Cluster, "trireme:local-path", None)
    }

    /// `trireme:simulator`, the kubelet of all simulated nodes.
    #[must_use]
    pub fn simulator() -> Self {
        Self::client("simulator", CaName::Cluster, "trireme:simulator", None)
    }

    /// `trireme:metrics-server`, as a client of the API server and of kubelets.
    #[must_use]
    pub fn metrics_server() -> Self {
        Self::client("metrics-server", CaName::Cluster, "trireme:metrics-server", None)
    }

    /// The metrics server's serving certificate. The aggregator verifies the name of its Service.
    #[must_use]
    pub fn metrics_server_serving() -> Self {
        let name = "trireme-metrics-server.kube-system.svc".to_owned();
        Self::server("metrics-server-serving", "trireme-metrics-server", vec![name])
    }

    /// `system:cloud-controller-manager`.
    #[must_use]
    pub fn cloud_controller() -> Self {
        Self::client("cloud-controller", CaName::Cluster, "system:cloud-controller-manager", None)
    }

    /// `trireme:recorder`, the service that stores the history of objects.
    #[must_use]
    pub fn recorder() -> Self {
        Self::client("recorder", CaName::Cluster, "trireme:recorder", None)
    }

    /// The recorder's serving certificate: for its Service, and for the `addresses` to which API servers send audit
    /// events.
    #[must_use]
    pub fn recorder_serving(addresses: &[String]) -> Self {
        let name = "trireme-recorder.kube-system.svc".to_owned();
        Self::server("recorder-serving", "trireme-recorder", [&[name], addresses].concat())
    }

    /// The certificate by which `trireme console` recognizes the cluster's console.
    #[must_use]
    pub fn console_serving() -> Self {
        Self::server("console-serving", "trireme-console", vec![crate::CONSOLE_NAME.to_owned()])
    }

    /// The serving certificate of PostgreSQL.
    #[must_use]
    pub fn postgres(addresses: &[String]) -> Self {
        Self::server("postgres", "postgres", addresses.to_vec())
    }

    /// A node's kubelet as a client: `system:node:<name>` in `system:nodes`.
    #[must_use]
    pub fn kubelet(node: &str) -> Self {
        Self::client(&format!("kubelet-{node}"), CaName::Cluster, &format!("system:node:{node}"), Some("system:nodes"))
    }

    /// A node's kubelet as a server.
    #[must_use]
    pub fn kubelet_server(node: &str, addresses: &[String]) -> Self {
        let mut names = vec![node.to_owned()];
        names.extend(addresses.iter().cloned());
        Self {
            file: format!("kubelet-{node}-server"),
            ca: CaName::Cluster,
            common_name: format!("system:node:{node}"),
            organization: Some("system:nodes".to_owned()),
            addresses: names,
            usage: Usage::Server,
        }
    }

    /// The services besides the kubelet that may run on a joined node, and get their certificates through it.
    #[must_use]
    pub fn node_agents() -> [Self; 4] {
        [Self::network(), Self::proxy(), Self::local_path(), Self::dns()]
    }

    /// A cluster user who authenticates by certificate.
    #[must_use]
    pub fn user(name: &str, group: Option<&str>) -> Self {
        Self::client(&format!("user-{name}"), CaName::Cluster, name, group)
    }
}
