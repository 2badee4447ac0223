//! Front proxy authentication and delegated authorization.

use http::HeaderMap;
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use serde_json::{Value, json};
use trireme_client::{ApiResource, Client, DynObject, PostParams};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;
use trireme_service::access::{Caller, IdentityHeaders};
use trireme_service::tls::{Authorities, CertificateDer};

use super::request::Route;
use crate::GROUP;
use crate::config::Args;

/// The aggregator's availability checks come from this group, so they do not depend on an authorizer.
const MASTERS: &str = "system:masters";

/// Accepts the identity headers of requests that an API server proxied.
pub(crate) struct FrontProxy {
    authorities: Authorities,
    allowed_names: Vec<String>,
    headers: IdentityHeaders,
}

impl FrontProxy {
    pub(crate) fn new(args: &Args) -> anyhow::Result<Self> {
        Ok(Self {
            authorities: Authorities::from_file(&args.requestheader_client_ca_file)?,
            allowed_names: args.requestheader_allowed_names.clone(),
            headers: IdentityHeaders {
                username: vec!["x-remote-user".to_owned()],
                uid: vec!["x-remote-uid".to_owned()],
                groups: vec!["x-remote-group".to_owned()],
                extra_prefixes: vec!["x-remote-extra-".to_owned()],
            },
        })
    }

    pub(super) fn authenticate(&self, chain: &[CertificateDer<'_>], headers: &HeaderMap) -> Result<Caller, Status> {
        let unauthorized = || Status::unauthorized("Unauthorized");
        let proxy = self.authorities.verify_client(chain).map_err(|_| unauthorized())?;
        if !self.allowed_names.is_empty() && !self.allowed_names.contains(&proxy.common_name) {
            return Err(unauthorized());
        }
        let headers =
            headers.iter().map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into()));
        self.headers.caller(&headers.collect::<Vec<_>>()).ok_or_else(unauthorized)
    }
}

/// Authorizes the request with a SubjectAccessReview.
pub(super) async fn authorize(client: &Client, caller: Caller, route: &Route, path: &str) -> Result<(), Status> {
    if caller.groups.iter().any(|group| group == MASTERS) {
        return Ok(());
    }
    let review = DynObject::new(json!({"spec": review_spec(&caller, route, path)})).map_err(Status::internal)?;
    let reviews = client.dynamic(&ApiResource::of::<SubjectAccessReview>(), "");
    let review = reviews.create(&PostParams::default(), &review).await.map_err(Status::internal)?;
    if review.value()["status"]["allowed"] == true { Ok(()) } else { Err(forbidden(&caller.name, route, path)) }
}

fn review_spec(caller: &Caller, route: &Route, path: &str) -> Value {
    let mut spec = json!({"user": caller.name, "uid": caller.uid, "groups": caller.groups, "extra": caller.extra});
    match route {
        Route::Metrics(query) => {
            spec["resourceAttributes"] = json!({
                "verb": query.verb(),
                "group": GROUP,
                "version": query.version,
                "resource": query.resource.plural(),
                "namespace": query.namespace,
                "name": query.single_name(),
            });
        }
        _ => spec["nonResourceAttributes"] = json!({"verb": "get", "path": path}),
    }
    spec
}

fn forbidden(user: &str, route: &Route, path: &str) -> Status {
    let Route::Metrics(query) = route else {
        return Status::forbidden(&GroupResource::new("", ""), "", format!("User {user:?} cannot get path {path:?}"));
    };
    let scope = match query.namespace.as_str() {
        "" => "at the cluster scope".to_owned(),
        namespace => format!("in the namespace {namespace:?}"),
    };
    let (verb, resource) = (query.verb(), query.resource.plural());
    let reason = format!("User {user:?} cannot {verb} resource {resource:?} in API group {GROUP:?} {scope}");
    Status::forbidden(&GroupResource::new(GROUP, resource), query.single_name(), reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::request::tests::route;

    #[test]
    fn the_review_and_the_denial_describe_the_request() {
        let route = route("/v1beta1/namespaces/shop/pods?fieldSelector=metadata.name%3Dweb", "").unwrap();
        let caller = Caller { name: "alice".into(), groups: vec!["dev".into()], ..Caller::default() };
        let spec = review_spec(&caller, &route, "");
        assert_eq!((&spec["user"], &spec["groups"]), (&json!("alice"), &json!(["dev"])));
        assert_eq!(
            spec["resourceAttributes"],
            json!({"verb": "list", "group": GROUP, "version": "v1beta1", "resource": "pods", "namespace": "shop", "name": "web"})
        );
        assert_eq!(
            forbidden("alice", &route, "").message,
            "pods.metrics.k8s.io \"web\" is forbidden: User \"alice\" cannot list resource \"pods\" in API group \
             \"metrics.k8s.io\" in the namespace \"shop\""
        );
    }
}
