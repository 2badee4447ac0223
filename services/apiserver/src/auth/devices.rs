//! The additional permissions that writes to ResourceClaims require.
//!
//! Admin access requires a label on the namespace. Changing an allocation requires `resourceclaims/binding`, and
//! changing a device's status requires `resourceclaims/driver` for its driver. As upstream
//! (`pkg/registry/resource/utils.go`), violations are validation errors and the checks cannot be disabled.

use std::collections::{BTreeSet, HashSet};

use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::path::Path;
use trireme_machinery::status::Status;
use trireme_machinery::tree::items;

use super::authorizer::forbidden;
use super::{Attributes, Authorizer};
use crate::types::user::extra;
use crate::types::{Context, Objects, UserInfo};

const GROUP: &str = "resource.k8s.io";
const ADMIN_LABEL: &str = "resource.kubernetes.io/admin-access";

/// Checks the additional permissions for one request's write.
pub(crate) struct ClaimAuthorizer<'a> {
    /// The request.
    pub(crate) context: &'a Context,
    /// Checks the caller's permissions.
    pub(crate) authorizer: &'a Authorizer,
    /// The source of namespaces.
    pub(crate) objects: &'a dyn Objects,
}

impl ClaimAuthorizer<'_> {
    /// Errors for the parts of this write that the caller may not make. Only claims and claim templates are checked.
    pub(crate) async fn authorization_errors(
        &self,
        kind: &Kind,
        subresource: &str,
        new: &Value,
        old: Option<&Value>,
    ) -> ErrorList {
        // Boxed, because these are rare and would otherwise enlarge every write's future.
        match (&*kind.group, &*kind.plural, subresource, old) {
            (GROUP, "resourceclaims", "", None) => Box::pin(self.check_requests(new, &new["spec"])).await,
            (GROUP, "resourceclaimtemplates", "", None) => {
                Box::pin(self.check_requests(new, &new["spec"]["spec"])).await
            }
            (GROUP, "resourceclaims", "status", Some(old)) => Box::pin(self.check_status(new, &old["status"])).await,
            _ => ErrorList::new(),
        }
    }

    async fn check_requests(&self, object: &Value, spec: &Value) -> ErrorList {
        let admin = items(&spec["devices"]["requests"]).position(|request| request["exactly"]["adminAccess"] == true);
        let Some(index) = admin else { return ErrorList::new() };
        let path = Path::new("spec").child("devices").child("requests").index(index).child("adminAccess");
        self.check_admin_access(object, &path).await.into_iter().collect()
    }

    async fn check_status(&self, claim: &Value, old: &Value) -> ErrorList {
        let new = &claim["status"];
        let allocation = Path::new("status").child("allocation");
        let mut errors = ErrorList::new();
        if let (Some(index), None) = (admin_result_index(new), admin_result_index(old)) {
            let path = allocation.child("devices").child("results").index(index).child("adminAccess");
            errors.extend(self.check_admin_access(claim, &path).await);
        }
        if new["allocation"] != old["allocation"] || new["reservedFor"] != old["reservedFor"] {
            errors.extend(self.binding_denial().await.map(|reason| field::forbidden(&allocation, reason)));
        }
        // Removing an allocation also removes its device statuses, without a per-driver check.
        if !new["allocation"].is_null() {
            let is_local = runs_on_allocated_node(&self.context.user, &new["allocation"]);
            for driver in changed_drivers(new, old) {
                let denial = self.driver_denial(driver, is_local).await;
                errors.extend(denial.map(|reason| field::forbidden(&Path::new("status").child("devices"), reason)));
            }
        }
        errors
    }

    async fn check_admin_access(&self, object: &Value, path: &Path) -> Option<field::Error> {
        match self.allows_admin_access(meta::namespace(object)).await {
            Ok(true) => None,
            Ok(false) => {
                let reason = format!(
                    "admin access to devices requires the `{ADMIN_LABEL}: true` label on the containing namespace"
                );
                Some(field::forbidden(path, reason))
            }
            Err(status) => {
                let reason = format!("could not retrieve namespace to verify admin access: {}", status.message);
                Some(field::internal(path, reason))
            }
        }
    }

    async fn allows_admin_access(&self, namespace: &str) -> Result<bool, Status> {
        let kind = self.objects.reader().kinds().by_resource("", "v1", "namespaces");
        let namespace = self.objects.get(&kind.ok_or_else(Status::unknown_resource)?, "", namespace).await?;
        Ok(namespace.label(ADMIN_LABEL) == Some("true"))
    }

    /// Why the caller may not allocate and reserve. Devices are cluster-scoped, so a namespaced permission is not
    /// enough.
    async fn binding_denial(&self) -> Option<String> {
        let access =
            Attributes { subresource: "binding", ..Attributes::from_request(&self.context.info).for_object("", "") };
        let (verb, reason) = (access.verb, self.denial_message(&access).await?);
        Some(format!(
            "changing status.allocation or status.reservedFor requires resource=\"resourceclaims/binding\", \
             verb=\"{verb}\" permission: {reason}"
        ))
    }

    /// Why the caller may not act for a driver. `is_local`: the caller runs on the node that has the devices.
    async fn driver_denial(&self, name: &str, is_local: bool) -> Option<String> {
        let info = &self.context.info;
        let scopes: &[&str] = if is_local { &["associated-node", "arbitrary-node"] } else { &["arbitrary-node"] };
        let verbs: Vec<_> = scopes.iter().map(|scope| format!("{scope}:{}", info.verb)).collect();
        let mut first_reason = None;
        for verb in &verbs {
            let reason = self
                .denial_message(&Attributes { verb, subresource: "driver", name, ..Attributes::from_request(info) })
                .await?;
            first_reason.get_or_insert(reason);
        }
        let (verbs, reason) = (verbs.join(" "), first_reason?);
        Some(format!(
            "changing status.devices requires resource=\"resourceclaims/driver\", verb=\"[{verbs}]\" permission: {reason}"
        ))
    }

    async fn denial_message(&self, access: &Attributes<'_>) -> Option<String> {
        let decision = self.authorizer.authorize(self.context, access).await;
        if decision.allowed() {
            return None;
        }
        let reasons: Vec<_> =
            decision.error.into_iter().chain([decision.reason]).filter(|reason| !reason.is_empty()).collect();
        Some(forbidden(&self.context.user, access, &reasons.join(": ")).message)
    }
}

/// The index of the first device that a status allocates with admin access.
fn admin_result_index(status: &Value) -> Option<usize> {
    items(&status["allocation"]["devices"]["results"]).position(|result| result["adminAccess"] == true)
}

/// The drivers of the devices whose status is added, changed or removed.
fn changed_drivers<'a>(new: &'a Value, old: &'a Value) -> BTreeSet<&'a str> {
    let [new, old] = [new, old].map(|status| items(&status["devices"]).collect::<HashSet<_>>());
    new.symmetric_difference(&old).map(|&device| device["driver"].as_str().unwrap_or_default()).collect()
}

/// Whether the user is a service account on the one node that an allocation is for.
fn runs_on_allocated_node(user: &UserInfo, allocation: &Value) -> bool {
    let Some(node) = user.service_account().and(user.extra_value(extra::NODE_NAME)) else { return false };
    let single_node = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
    allocation["nodeSelector"]["nodeSelectorTerms"] == single_node
}
