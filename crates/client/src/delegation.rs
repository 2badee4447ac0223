//! Delegated authentication and authorization: the API server reviews the callers of a component's own port.

use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec};
use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use k8s_openapi::api::core::v1::ConfigMap;
use trireme_service::ServingArgs;
use trireme_service::access::{Caller, Guard, RequestAttributes, ReviewFuture, Reviews};

use crate::client::Client;
use crate::config::Config;
use crate::error::Error;
use crate::informer::{Change, Informer};
use crate::params::PostParams;
use crate::tasks::Tasks;

/// Where the API server publishes the CAs for client certificates.
const NAMESPACE: &str = "kube-system";
const AUTH_CONFIGMAP: &str = "extension-apiserver-authentication";

/// The authentication and authorization guard of a component's endpoints, if the flags configure one. As in upstream, a
/// missing kubeconfig defaults to the Pod's service account.
///
/// # Errors
/// A file that a flag names is unusable.
pub fn guard(args: &ServingArgs, tasks: &Tasks) -> Result<Option<Guard>, Error> {
    let flags = &args.delegation;
    if !flags.is_configured() {
        return Ok(None);
    }
    let authentication = client(flags.authentication_kubeconfig.as_deref())?;
    let authorization = client(flags.authorization_kubeconfig.as_deref())?;
    let reviews = |client: Client| -> Arc<dyn Reviews> { Arc::new(client) };
    let guard = Guard::new(args, authentication.clone().map(reviews), authorization.map(reviews))
        .map_err(|error| Error::Config(error.to_string()))?;
    if let Some(client) = authentication.filter(|_| guard.needs_cluster_config() && !flags.authentication_skip_lookup) {
        tasks.spawn("client CA watch", watch_client_cas(client, guard.clone(), tasks.clone()));
    }
    Ok(Some(guard))
}

fn client(kubeconfig: Option<&Path>) -> Result<Option<Client>, Error> {
    match kubeconfig {
        Some(path) => Client::new(Config::from_kubeconfig(path, None)?).map(Some),
        None => Config::in_cluster().ok().map(Client::new).transpose(),
    }
}

/// Passes the published CAs to the guard, now and whenever they change.
async fn watch_client_cas(client: Client, guard: Guard, tasks: Tasks) {
    let field_selector = format!("metadata.name={AUTH_CONFIGMAP}");
    let informer = Informer::<ConfigMap>::builder(&client).namespace(NAMESPACE).fields(field_selector).start(&tasks);
    let mut changes = informer.subscribe();
    while let Some(event) = changes.recv().await {
        if let Change::Added(map) | Change::Updated { new: map, .. } = &event.change
            && let Some(data) = &map.data
        {
            guard.apply_cluster_config(data);
        }
    }
}

impl Reviews for Client {
    fn caller<'a>(&'a self, token: &'a str) -> ReviewFuture<'a, Option<Caller>> {
        Box::pin(async move {
            let spec = TokenReviewSpec { token: token.to_owned(), audiences: None };
            let review = TokenReview { spec, ..TokenReview::default() };
            let response = self.api::<TokenReview>().create(&PostParams::default(), &review).await;
            let status = response.map_err(|error| error.to_string())?.status.unwrap_or_default();
            if status.authenticated != Some(true) {
                // A response with an error may be transient, so it must not be cached.
                return status.error.filter(|error| !error.is_empty()).map_or(Ok(None), Err);
            }
            Ok(status.user.map(|user| Caller {
                name: user.username.unwrap_or_default(),
                uid: user.uid.unwrap_or_default(),
                groups: user.groups.unwrap_or_default(),
                extra: user.extra.unwrap_or_default(),
            }))
        })
    }

    fn allows<'a>(&'a self, caller: &'a Caller, attributes: &'a RequestAttributes) -> ReviewFuture<'a, bool> {
        Box::pin(async move {
            let review =
                SubjectAccessReview { spec: access_review_spec(caller, attributes), ..SubjectAccessReview::default() };
            let response = self.api::<SubjectAccessReview>().create(&PostParams::default(), &review).await;
            Ok(response.map_err(|error| error.to_string())?.status.is_some_and(|status| status.allowed))
        })
    }
}

fn access_review_spec(caller: &Caller, attributes: &RequestAttributes) -> SubjectAccessReviewSpec {
    let mut spec = SubjectAccessReviewSpec {
        user: Some(caller.name.clone()),
        uid: Some(caller.uid.clone()).filter(|uid| !uid.is_empty()),
        groups: Some(caller.groups.clone()),
        extra: (!caller.extra.is_empty()).then(|| caller.extra.clone()),
        ..SubjectAccessReviewSpec::default()
    };
    match attributes {
        RequestAttributes::Path { verb, path } => {
            spec.non_resource_attributes =
                Some(NonResourceAttributes { path: Some(path.clone()), verb: Some(verb.clone()) });
        }
        RequestAttributes::Node { verb, node, subresource } => {
            spec.resource_attributes = Some(ResourceAttributes {
                verb: Some((*verb).to_owned()),
                version: Some("v1".to_owned()),
                resource: Some("nodes".to_owned()),
                subresource: Some((*subresource).to_owned()),
                name: Some(node.clone()),
                ..ResourceAttributes::default()
            });
        }
    }
    spec
}
