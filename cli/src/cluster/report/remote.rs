//! The report on a cluster that is known only from a kubeconfig, as under Compose and Helm.

use std::collections::BTreeMap;

use anyhow::Context as _;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trireme_client::leases;
use trireme_diagnosis::Outcome;
use trireme_inspect::{access::Api, notices};
use trireme_lifecycle::admin::check_condition;
use trireme_machinery::{meta, time, tree};

use super::{ClusterStatus, Health, LEASES, Report, WORKER_GROUP, add_nodes};

const STORE: &str = "/api/v1/componentstatuses/etcd-0";
const SLICES: &str =
    "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=kubernetes.io/service-name+in+(kubernetes,kube-dns)";
const PERMISSIONS: &str = "This command needs to get componentstatuses, and to list nodes, endpointslices, apiservices and \
                           the leases in kube-system.";

#[derive(Serialize)]
pub(super) struct ServiceStatus {
    pub(super) name: String,
    pub(super) status: Health,
    /// How many are ready, if the API shows that.
    pub(super) replicas: Option<usize>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoreMember {
    pub(super) name: String,
    pub(super) role: String,
    pub(super) reachable: bool,
}

/// Fails unless the cluster is stopped, or is Trireme. Lists come from the API server's cache, which needs no store.
pub(in crate::cluster) async fn inspect(api: &Api) -> anyhow::Result<Report> {
    let address = api.server.authority().and_then(|it| it.as_str().rsplit('@').next()).unwrap_or_default();
    let server = Some(format!("{}://{address}", api.server.scheme_str().unwrap_or("https")));
    let store = match api.get(&format!("{STORE}?timeout=3s")).await {
        Ok(response) => response.body,
        Err(Outcome::NoConnection(cause)) => {
            let problems = vec![format!("the API server is unreachable: {cause}")];
            return Ok(Report { status: ClusterStatus::Stopped, server, problems, ..Report::default() });
        }
        Err(Outcome::Refused(status)) if status.code == 403 => anyhow::bail!("{}\n{PERMISSIONS}", status.message),
        Err(outcome) => anyhow::bail!("{address}: {outcome}"),
    };
    let members = meta::annotation(&store, "trireme.dev/members").context("it is not a Trireme cluster")?;
    let mut report = Report {
        server,
        store_members: serde_json::from_str(members).context("the store's members")?,
        warnings: notices::read(api).await,
        ..Report::default()
    };
    let mut list = async |path: &str| {
        let separator = if path.contains('?') { '&' } else { '?' };
        let response = api.get(&format!("{path}{separator}resourceVersion=0")).await;
        response.map(|it| it.body).map_err(|outcome| report.problems.push(outcome.to_string())).ok()
    };
    let slices = list(SLICES).await;
    let leases = list(LEASES).await;
    let aggregated = list("/apis/apiregistration.k8s.io/v1/apiservices").await;
    let nodes = list("/api/v1/nodes").await;

    report.add_store(&store);
    slices.iter().for_each(|slices| report.add_endpoints(slices));
    if let Some(leases) = leases {
        report.add_lease_holders(&leases);
        report.workers = leases::worker_loads(WORKER_GROUP, &Vec::deserialize(&leases["items"])?);
    }
    aggregated.iter().for_each(|aggregated| report.add_aggregated(aggregated));
    nodes.iter().for_each(|nodes| add_nodes(&mut report, nodes));
    report.status = if report.problems.is_empty() { ClusterStatus::Healthy } else { ClusterStatus::Degraded };
    Ok(report)
}

impl Report {
    fn add_service(&mut self, name: &str, replicas: Option<usize>, problem: Option<String>) {
        let problem = problem.or((replicas == Some(0)).then(|| "no replica is ready".to_owned()));
        let status = if problem.is_none() { Health::Ready } else { Health::NotReady };
        self.problems.extend(problem.map(|problem| format!("{name}: {problem}")));
        self.services.push(ServiceStatus { name: name.to_owned(), status, replicas });
    }

    fn add_store(&mut self, store: &Value) {
        self.store_members.sort_by(|a, b| a.name.cmp(&b.name));
        let lost = self.store_members.iter().filter(|member| !member.reachable);
        self.problems.extend(lost.clone().map(|member| format!("the store's member {} is unreachable", member.name)));
        let reachable = self.store_members.len() - lost.count();
        self.add_service("store", Some(reachable), store["conditions"][0]["error"].as_str().map(str::to_owned));
        if let Some(bus) = meta::annotation(store, "trireme.dev/bus").filter(|bus| *bus != "none") {
            self.add_service("bus", None, (bus != "connected").then(|| "watches read the store instead".to_owned()));
        }
    }

    fn add_endpoints(&mut self, slices: &Value) {
        for (name, namespace) in [("apiserver", "default"), ("dns", "kube-system")] {
            let ready = |slice: &Value| {
                tree::items(&slice["endpoints"]).filter(|it| it["conditions"]["ready"] != false).count()
            };
            // Each IP family has a slice. The API server that has just responded may advertise no address.
            let replicas = tree::items(&slices["items"]).filter(|it| meta::namespace(it) == namespace).map(ready).max();
            if let Some(replicas) = replicas.max((name == "apiserver").then_some(1)) {
                self.add_service(name, Some(replicas), None);
            }
        }
    }

    fn add_lease_holders(&mut self, leases: &Value) {
        let renewed = |lease: &Value| time::parse(tree::text(lease, &["spec", "renewTime"])).ok();
        // The API servers renew Leases too, so this is the cluster's time, whatever this machine's clock says.
        let now = tree::items(&leases["items"]).filter_map(renewed).max().unwrap_or_else(Timestamp::now);
        let mut groups = BTreeMap::<&str, usize>::new();
        for lease in tree::items(&leases["items"]) {
            let Some(group) = meta::label(lease, "trireme.dev/claims") else { continue };
            let duration = lease["spec"]["leaseDurationSeconds"].as_i64().unwrap_or_default();
            let is_live = renewed(lease).is_some_and(|at| now.duration_since(at).as_secs() <= duration);
            let is_worker = meta::label(lease, "trireme.dev/lease") == Some("worker");
            *groups.entry(group).or_default() += usize::from(is_live && is_worker);
        }
        // The controller workers also elect a leader among themselves.
        for (group, replicas) in groups.into_iter().filter(|(group, _)| !group.ends_with("-leader")) {
            self.add_service(group.trim_start_matches("trireme-").trim_end_matches("-0"), Some(replicas), None);
        }
    }

    fn add_aggregated(&mut self, services: &Value) {
        for (name, group) in [("metrics-server", "metrics.k8s.io"), ("recorder", trireme_history::GROUP)] {
            if let Some(service) = tree::items(&services["items"]).find(|it| it["spec"]["group"] == group) {
                self.add_service(
                    name,
                    None,
                    check_condition(service, "Available").err().map(|error| error.to_string()),
                );
            }
        }
    }
}
