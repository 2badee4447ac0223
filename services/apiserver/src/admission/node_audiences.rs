//! Restricts the audiences of the tokens that a kubelet requests.
//!
//! An audience must be named by one of the Pod's volumes or their CSI drivers, or be granted by the verb
//! `request-serviceaccounts-token-audience`.

use std::sync::Arc;

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::meta;

use super::Attributes;
use crate::auth::{self, Authorizer};
use crate::pod::{items, text};
use crate::types::Objects;

const VERB: &str = "request-serviceaccounts-token-audience";

/// In-tree volume types that were migrated to a CSI driver, in Pods (where they are allowed) and in PersistentVolumes.
const CSI_MIGRATIONS: [(&str, &str); 7] = [
    ("gcePersistentDisk", "pd.csi.storage.gke.io"),
    ("awsElasticBlockStore", "ebs.csi.aws.com"),
    ("cinder", "cinder.csi.openstack.org"),
    ("azureDisk", "disk.csi.azure.com"),
    ("azureFile", "file.csi.azure.com"),
    ("vsphereVolume", "csi.vsphere.vmware.com"),
    ("portworxVolume", "pxd.portworx.com"),
];

/// Validates the token audiences that nodes request.
pub(crate) struct Audiences {
    objects: Arc<dyn Objects>,
    authorizer: Authorizer,
    claims: Arc<Kind>,
    volumes: Arc<Kind>,
    drivers: Arc<Kind>,
}

impl Audiences {
    /// Reads `claims`, `volumes` and `drivers` from the cache.
    #[must_use]
    pub(crate) fn new(
        objects: Arc<dyn Objects>,
        authorizer: Authorizer,
        claims: Arc<Kind>,
        volumes: Arc<Kind>,
        drivers: Arc<Kind>,
    ) -> Self {
        Self { objects, authorizer, claims, volumes, drivers }
    }

    /// Checks that the requesting node may get a token for this Pod with the requested audience.
    pub(super) async fn check(&self, pod: &Value, a: &Attributes<'_>) -> Result<(), String> {
        let audiences: Vec<&Value> = items(&a.object()["spec"]["audiences"]).collect();
        let audience = match audiences.as_slice() {
            [] => "",
            [audience] => audience.as_str().unwrap_or_default(),
            _ => return Err("node may only request 0 or 1 audiences".into()),
        };
        let mut errors = Vec::new();
        for volume in items(&pod["spec"]["volumes"]) {
            let mut sources = items(&volume["projected"]["sources"]).map(|source| &source["serviceAccountToken"]);
            if sources.any(|token| token.is_object() && text(token, "audience") == audience) {
                return Ok(());
            }
            match self.driver(pod, volume).and_then(|driver| self.driver_requests_audience(driver.as_deref(), audience))
            {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(reason) => errors.push(reason),
            }
        }
        if !errors.is_empty() {
            errors.dedup();
            let reason = if errors.len() == 1 { errors.remove(0) } else { format!("[{}]", errors.join(", ")) };
            return Err(format!("error validating audience {}: {reason}", quote(audience)));
        }
        let access = auth::Attributes {
            version: &a.kind.version,
            ..auth::Attributes::resource(VERB, &a.kind.group, audience).for_object(a.namespace, a.name)
        };
        if self.authorizer.authorize(a.context, &access).await.allowed() {
            return Ok(());
        }
        let user = &a.context.user.name;
        Err(format!("{user} is not authorized to request tokens for audience {}", quote(audience)))
    }

    /// The CSI driver behind a volume of the Pod.
    fn driver(&self, pod: &Value, volume: &Value) -> Result<Option<String>, String> {
        let namespace = meta::namespace(pod);
        if volume["ephemeral"]["volumeClaimTemplate"].is_object() {
            let claim = format!("{}-{}", meta::name(pod), text(volume, "name"));
            return self.driver_of_claim(namespace, &claim);
        }
        if volume["persistentVolumeClaim"].is_object() {
            return self.driver_of_claim(namespace, text(&volume["persistentVolumeClaim"], "claimName"));
        }
        Ok(driver_of(volume))
    }

    fn driver_of_claim(&self, namespace: &str, claim: &str) -> Result<Option<String>, String> {
        let claim = self.get_cached(&self.claims, namespace, claim)?;
        Ok(driver_of(&self.get_cached(&self.volumes, "", text(&claim["spec"], "volumeName"))?["spec"]))
    }

    /// Whether the driver requests tokens for this audience.
    fn driver_requests_audience(&self, driver: Option<&str>, audience: &str) -> Result<bool, String> {
        let Some(driver) = driver.filter(|driver| !driver.is_empty()) else { return Ok(false) };
        let driver = self.get_cached(&self.drivers, "", driver)?;
        Ok(items(&driver["spec"]["tokenRequests"]).any(|request| text(request, "audience") == audience))
    }

    fn get_cached(&self, kind: &Kind, namespace: &str, name: &str) -> Result<Value, String> {
        let found = self.objects.reader().get(kind, namespace, name);
        // Upstream's listers use the singular resource name in errors.
        let resource = GroupResource::new(&*kind.group, kind.kind.to_lowercase());
        found.map(|stored| stored.value()).ok_or_else(|| format!("{resource} {} not found", quote(name)))
    }
}

/// The CSI driver that a volume names, or to which its in-tree type was migrated.
fn driver_of(volume: &Value) -> Option<String> {
    if let Some(driver) = volume["csi"]["driver"].as_str() {
        return Some(driver.to_owned());
    }
    CSI_MIGRATIONS.iter().find(|(source, _)| volume[source].is_object()).map(|(_, driver)| (*driver).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::node_certificates::PodCertificates;
    use crate::admission::testing::{FakeStore, authorizer, node_user};
    use crate::admission::{Operation, Plugin as _, node_restriction::NodeRestriction};
    use crate::types::Context;
    use serde_json::json;
    use trireme_kinds::Registry;

    fn pod(volumes: Value) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "ns", "uid": "u"},
            "spec": {"nodeName": "n1", "serviceAccountName": "sa", "volumes": volumes},
        })
    }

    async fn admit(objects: Vec<Value>, audiences: &[&str]) -> Result<(), String> {
        let store = FakeStore::cached(objects);
        let registry = Registry::builtin();
        let kind = |plural| registry.by_resource("", "v1", plural).unwrap();
        let drivers = registry.by_resource("storage.k8s.io", "v1", "csidrivers").unwrap();
        let (claims, volumes) = (kind("persistentvolumeclaims"), kind("persistentvolumes"));
        let validator = Audiences::new(store.clone(), authorizer(&store), claims, volumes, drivers);
        let (pods, nodes) = (kind("pods"), kind("nodes"));
        let certificates = PodCertificates::new(
            store.clone(),
            authorizer(&store),
            pods.clone(),
            nodes.clone(),
            kind("serviceaccounts"),
        );
        let plugin = NodeRestriction::new(store.clone(), pods, nodes, validator, certificates);
        let context = Context::new(crate::types::RequestInfo::default(), node_user("n1"));
        let mut request = json!({"spec": {"audiences": audiences, "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u"}}});
        let mut attributes = Attributes {
            context: &context,
            kind: &kind("serviceaccounts"),
            operation: Operation::Create,
            subresource: "token",
            namespace: "ns",
            name: "sa",
            object: Some(&mut request),
            old: None,
            options: &Value::Null,
            dry_run: false,
            reinvocation: crate::admission::Reinvocation::default(),
            versions: crate::admission::Versions::default(),
        };
        plugin.mutate(&mut attributes).await.map_err(|status| {
            assert_eq!(status.code(), 403);
            status.message
        })
    }

    #[tokio::test]
    async fn allows_only_audiences_of_pod_volumes() {
        let token = |token: Value| json!([{"name": "t", "projected": {"sources": [{"serviceAccountToken": token}]}}]);
        let default_pod = pod(token(json!({"path": "token"})));
        assert_eq!(admit(vec![default_pod.clone()], &[]).await, Ok(()));
        let rejected = "serviceaccounts \"sa\" is forbidden: system:node:n1 is not authorized to request tokens for audience \"vault\"";
        assert_eq!(admit(vec![default_pod], &["vault"]).await.unwrap_err(), rejected);
        let vault = pod(token(json!({"path": "token", "audience": "vault"})));
        assert_eq!(admit(vec![vault.clone()], &["vault"]).await, Ok(()));
        assert!(admit(vec![vault.clone()], &[]).await.unwrap_err().ends_with("for audience \"\""));
        let error = admit(vec![vault], &["vault", "other"]).await.unwrap_err();
        assert!(error.ends_with("node may only request 0 or 1 audiences"), "{error}");
    }

    #[tokio::test]
    async fn csi_driver_audiences_are_allowed() {
        let driver = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": "d"},
            "spec": {"tokenRequests": [{"audience": "vault"}]},
        });
        let inline = pod(json!([{"name": "v", "csi": {"driver": "d"}}]));
        assert_eq!(admit(vec![inline.clone(), driver.clone()], &["vault"]).await, Ok(()));
        let error = admit(vec![inline], &["vault"]).await.unwrap_err();
        let reason = "error validating audience \"vault\": csidriver.storage.k8s.io \"d\" not found";
        assert!(error.ends_with(reason), "{error}");
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "p-v", "namespace": "ns"},
            "spec": {"volumeName": "pv"},
        });
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "pv"}, "spec": {"csi": {"driver": "d"}},
        });
        for source in [
            json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {}}}),
            json!({"name": "v", "persistentVolumeClaim": {"claimName": "p-v"}}),
        ] {
            let objects = vec![pod(json!([source])), claim.clone(), volume.clone(), driver.clone()];
            assert_eq!(admit(objects.clone(), &["vault"]).await, Ok(()));
            assert!(admit(objects, &["other"]).await.unwrap_err().contains("not authorized"));
        }
    }

    #[tokio::test]
    async fn rbac_allows_other_audiences() {
        let role = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "r"},
            "rules": [{"verbs": [VERB], "apiGroups": [""], "resources": ["registry"], "resourceNames": ["sa"]}],
        });
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "b"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "r"},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "system:nodes"}],
        });
        let objects = vec![pod(json!([])), role, binding];
        assert_eq!(admit(objects.clone(), &["registry"]).await, Ok(()));
        assert!(admit(objects, &["vault"]).await.is_err());
    }
}
