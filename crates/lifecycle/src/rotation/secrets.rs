//! The Secrets that depend on the old keys.

use anyhow::Context as _;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use trireme_inspect::access::escape;

use crate::admin::AdminClient;

const TOKEN_TYPE: &str = "kubernetes.io/service-account-token";

/// A join token pins the old CA, and one for the control plane also yields the old keys.
pub(super) async fn delete_join_tokens(api: &AdminClient) -> anyhow::Result<()> {
    api.delete("/api/v1/namespaces/kube-system/secrets?fieldSelector=type%3Dbootstrap.kubernetes.io%2Ftoken").await
}

/// Encrypts every Secret with the new key. Returns the names of those with a service account token.
pub(super) async fn rewrite(api: &AdminClient) -> anyhow::Result<Vec<String>> {
    let mut with_token = Vec::new();
    let rewrite = async |secret: &Value| {
        with_token.extend((secret["type"] == TOKEN_TYPE).then(|| name_of(secret)));
        patch(api, secret, &json!({})).await
    };
    for_each(api, "", rewrite).await.map(|()| with_token)
}

/// Clears the service account tokens that no longer work, so that the token controller fills in new ones. Returns the names
/// of their Secrets. This cannot happen earlier, because a token is valid only while its Secret holds it.
pub(super) async fn reissue_tokens(api: &AdminClient) -> anyhow::Result<Vec<String>> {
    let mut reissued = Vec::new();
    let reissue = async |secret: &Value| {
        let token = STANDARD.decode(secret["data"]["token"].as_str().unwrap_or_default())?;
        let review = json!({"spec": {"token": String::from_utf8_lossy(&token)}});
        let reviews = "/apis/authentication.k8s.io/v1/tokenreviews";
        if token.is_empty() || api.create(reviews, &review).await?["status"]["authenticated"] == true {
            return Ok(());
        }
        if secret["immutable"] == true {
            trireme_machine::notices::warn(format_args!(
                "the token in the immutable Secret {} no longer works",
                name_of(secret)
            ));
            return Ok(());
        }
        reissued.push(name_of(secret));
        patch(api, secret, &json!({"data": {"token": null}})).await
    };
    for_each(api, &format!("type={TOKEN_TYPE}"), reissue).await.map(|()| reissued)
}

async fn for_each(
    api: &AdminClient,
    selector: &str,
    mut visit: impl AsyncFnMut(&Value) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut page = String::new();
    loop {
        let [selector, next] = [selector, &page].map(escape);
        let list = api.get(&format!("/api/v1/secrets?limit=100&fieldSelector={selector}&continue={next}")).await?;
        for secret in list["items"].as_array().into_iter().flatten() {
            visit(secret).await.with_context(|| format!("failed to update the Secret {}", name_of(secret)))?;
        }
        match list["metadata"]["continue"].as_str() {
            Some(next) if !next.is_empty() => next.clone_into(&mut page),
            _ => return Ok(()),
        }
    }
}

/// A Secret that was deleted meanwhile is no error.
async fn patch(api: &AdminClient, secret: &Value, patch: &Value) -> anyhow::Result<()> {
    let path = format!("/api/v1/namespaces/{}", name_of(secret).replace('/', "/secrets/"));
    match api.merge(&path, patch).await {
        Err(error) if api.get_opt(&path).await?.is_some() => Err(error),
        _ => Ok(()),
    }
}

fn name_of(secret: &Value) -> String {
    ["namespace", "name"].map(|key| secret["metadata"][key].as_str().unwrap_or_default()).join("/")
}
