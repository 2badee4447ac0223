//! Delegated authorization.

use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use serde::Serialize;
use serde_json::{Value, json};
use trireme_client::{ApiResource, Client, DynObject, PostParams};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;
use trireme_service::access::Caller;

/// The aggregator's availability checks come from this group, so they do not depend on an authorizer.
const MASTERS_GROUP: &str = "system:masters";

/// The action to authorize.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access<'a> {
    /// A GET of a non-resource path.
    Path(&'a str),
    /// A verb on a resource.
    Resource(ResourceAccess<'a>),
}

/// A SubjectAccessReview's `resourceAttributes`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[allow(missing_docs, reason = "the fields are upstream's")]
pub struct ResourceAccess<'a> {
    pub verb: &'a str,
    pub group: &'a str,
    pub version: &'a str,
    pub resource: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
}

/// Authorizes a caller with a SubjectAccessReview.
///
/// # Errors
/// 403 if access is denied, 500 if the review failed.
pub async fn authorize(client: &Client, caller: &Caller, access: &Access<'_>) -> Result<(), Status> {
    if caller.groups.iter().any(|group| group == MASTERS_GROUP) {
        return Ok(());
    }
    let review = DynObject::new(json!({"spec": review_spec(caller, access)})).map_err(Status::internal)?;
    let reviews = client.dynamic(&ApiResource::of::<SubjectAccessReview>(), "");
    let review = reviews.create(&PostParams::default(), &review).await.map_err(Status::internal)?;
    if review.value()["status"]["allowed"] == true { Ok(()) } else { Err(forbidden(&caller.name, access)) }
}

fn review_spec(caller: &Caller, access: &Access<'_>) -> Value {
    let mut spec = json!({"user": caller.name, "uid": caller.uid, "groups": caller.groups, "extra": caller.extra});
    match access {
        Access::Path(path) => spec["nonResourceAttributes"] = json!({"verb": "get", "path": path}),
        Access::Resource(attributes) => spec["resourceAttributes"] = json!(attributes),
    }
    spec
}

fn forbidden(user: &str, access: &Access<'_>) -> Status {
    let ResourceAccess { verb, group, resource, namespace, name, .. } = *match access {
        Access::Resource(attributes) => attributes,
        Access::Path(path) => {
            let reason = format!("User {user:?} cannot get path {path:?}");
            return Status::forbidden(&GroupResource::new("", ""), "", reason);
        }
    };
    let scope = match namespace {
        "" => "at the cluster scope".to_owned(),
        namespace => format!("in the namespace {namespace:?}"),
    };
    let reason = format!("User {user:?} cannot {verb} resource {resource:?} in API group {group:?} {scope}");
    Status::forbidden(&GroupResource::new(group, resource), name, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn review_and_denial_describe_the_request() {
        let group = "metrics.k8s.io";
        let attributes = ResourceAccess {
            verb: "list",
            group,
            version: "v1beta1",
            resource: "pods",
            namespace: "shop",
            name: "web",
        };
        let caller = Caller { name: "alice".into(), groups: vec!["dev".into()], ..Caller::default() };
        let spec = review_spec(&caller, &Access::Resource(attributes));
        assert_eq!((&spec["user"], &spec["groups"]), (&json!("alice"), &json!(["dev"])));
        assert_eq!(
            spec["resourceAttributes"],
            json!({"verb": "list", "group": group, "version": "v1beta1", "resource": "pods", "namespace": "shop", "name": "web"})
        );
        assert_eq!(
            forbidden("alice", &Access::Resource(attributes)).message,
            "pods.metrics.k8s.io \"web\" is forbidden: User \"alice\" cannot list resource \"pods\" in API group \
             \"metrics.k8s.io\" in the namespace \"shop\""
        );
    }
}
