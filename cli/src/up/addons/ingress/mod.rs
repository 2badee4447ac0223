//! `--ingress`: Traefik, for Ingresses and the Gateway API. Under Compose, `install.sh` applies the same files.

mod gateway_api;

use std::path::PathBuf;

use anyhow::ensure;
use serde_json::Value;
use trireme_inspect::manifests;
use trireme_lifecycle::{Progress, admin::AdminClient};

use self::gateway_api::Source;
use crate::up::apply::{self, Owner};

const TRAEFIK: &[u8] = include_bytes!("traefik.yaml");
const GATEWAY: &[u8] = include_bytes!("gateway.yaml");
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(super) const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/traefik/deployments/traefik";

/// The ingress controller.
pub(super) struct Ingress {
    crds: Source,
}

impl Ingress {
    /// Fails if a local copy of the CRDs is incomplete or has another version.
    pub(super) fn new(local_crds: Option<PathBuf>) -> anyhow::Result<Self> {
        let crds = Source::new(local_crds);
        if matches!(crds, Source::Directory(_)) {
            gateway_api::crds().try_for_each(|crd| crds.read(&crd).map(drop))?;
        }
        Ok(Self { crds })
    }

    pub(super) async fn install(&self, api: &AdminClient, progress: &Progress) -> anyhow::Result<()> {
        ensure!(
            api.get_opt(DEPLOYMENT).await?.as_ref().is_none_or(apply::was_applied),
            "the cluster already has a Deployment traefik/traefik from another source; delete it, or omit --ingress"
        );
        let mut objects = self.missing_crds(api, progress).await?;
        objects.extend(manifests::parse("traefik.yaml", TRAEFIK)?);
        objects.extend(manifests::parse("gateway.yaml", GATEWAY)?);
        apply::all(api, &objects, Owner::Up).await.map(drop)
    }

    /// Existing CRDs are not replaced, since other controllers may depend on their version.
    async fn missing_crds(&self, api: &AdminClient, progress: &Progress) -> anyhow::Result<Vec<Value>> {
        let mut missing = Vec::new();
        for crd in gateway_api::crds() {
            let name = crd.name();
            match api.get_opt(&format!("{CRDS}/{name}")).await? {
                Some(existing) if serves_v1(&existing) => {}
                Some(_) => progress.line(&format!(
                    "warning: the cluster's CRD {name} does not serve v1; Traefik needs Gateway API 1.5 or later"
                )),
                None => {
                    let source = self.crds.clone();
                    missing.extend(tokio::task::spawn_blocking(move || source.read(&crd)).await??);
                }
            }
        }
        Ok(missing)
    }
}

fn serves_v1(crd: &Value) -> bool {
    let mut versions = crd["spec"]["versions"].as_array().into_iter().flatten();
    versions.any(|version| version["name"] == "v1" && version["served"] == true)
}
