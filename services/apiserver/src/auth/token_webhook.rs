//! Webhook token authentication by TokenReview: `--authentication-token-webhook-config-file`.

use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::remote::{AuthResult, RemoteAuthenticator};
use crate::types::{Authenticated, UserInfo};
use crate::webhooks::client::TIMEOUT;
use crate::webhooks::{RemoteWebhook, RetryPolicy};

/// The token authentication webhook.
pub(crate) struct TokenWebhook {
    /// The webhook's endpoint.
    pub(crate) remote: RemoteWebhook,
    /// The TokenReview version to send.
    pub(crate) version: String,
    /// The API server's own audiences, which are assumed if the webhook returns none.
    pub(crate) audiences: Vec<String>,
    /// The initial retry backoff.
    pub(crate) initial_backoff: Duration,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ReviewStatus {
    authenticated: bool,
    user: UserInfo,
    audiences: Vec<String>,
    error: String,
}

#[async_trait]
impl RemoteAuthenticator for TokenWebhook {
    async fn authenticate_token(&self, token: &str, audiences: &[String]) -> AuthResult {
        let review = json!({
            "kind": "TokenReview",
            "apiVersion": format!("authentication.k8s.io/{}", self.version),
            "metadata": {},
            "spec": {"token": token, "audiences": audiences},
            "status": {"user": {}},
        });
        let retry =
            RetryPolicy { attempt_timeout: TIMEOUT, initial_backoff: self.initial_backoff, retry_all_errors: false };
        let response = self
            .remote
            .review::<ReviewStatus>(&review, Instant::now() + TIMEOUT, &retry)
            .await
            .map_err(|error| error.reason);
        let status = response.inspect_err(|reason| tracing::error!(%reason, "token authentication webhook failed"))?;
        let accepted = if status.audiences.is_empty() { &self.audiences } else { &status.audiences };
        let audiences: Vec<String> = audiences.iter().filter(|audience| accepted.contains(audience)).cloned().collect();
        if audiences.is_empty() {
            return Ok(None);
        }
        match status {
            ReviewStatus { authenticated: true, user, .. } => Ok(Some(Authenticated { user, audiences })),
            ReviewStatus { error, .. } if error.is_empty() => Ok(None),
            ReviewStatus { error, .. } => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::testing::Objects;
    use crate::webhooks::Clients;
    use crate::webhooks::testing::TestWebhook;

    async fn authenticate(server: &TestWebhook, token: &str) -> AuthResult {
        let webhook = TokenWebhook {
            remote: RemoteWebhook::load(&Clients::new(Objects::new([])), &server.kubeconfig()).unwrap(),
            version: "v1".to_owned(),
            audiences: vec!["api".to_owned()],
            initial_backoff: Duration::from_millis(1),
        };
        webhook.authenticate_token(token, &["api".to_owned(), "other".to_owned()]).await
    }

    /// The exchange from the webhook token authentication documentation.
    #[tokio::test]
    async fn webhook_authenticates_tokens() {
        let server = TestWebhook::start(|review| {
            let user =
                json!({"username": "jane@example.com", "uid": "42", "groups": ["developers"], "extra": {"a": ["b"]}});
            let status = match review["spec"]["token"].as_str().unwrap() {
                "jane" => json!({"authenticated": true, "user": user}),
                "jane-elsewhere" => json!({"authenticated": true, "user": user, "audiences": ["other"]}),
                "jane-nowhere" => json!({"authenticated": true, "user": user, "audiences": ["third"]}),
                "expired" => json!({"authenticated": false, "error": "Credentials are expired"}),
                _ => json!({"authenticated": false}),
            };
            (200, json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "status": status}))
        })
        .await;
        let jane = authenticate(&server, "jane").await.unwrap().unwrap();
        assert_eq!((jane.user.name.as_str(), jane.user.uid.as_str()), ("jane@example.com", "42"));
        assert_eq!(
            (jane.user.groups, jane.user.extra["a"].clone()),
            (vec!["developers".to_owned()], vec!["b".to_owned()])
        );
        assert_eq!(jane.audiences, ["api"]);
        assert_eq!(authenticate(&server, "jane-elsewhere").await.unwrap().unwrap().audiences, ["other"]);
        assert!(authenticate(&server, "jane-nowhere").await.unwrap().is_none());
        assert!(authenticate(&server, "nobody").await.unwrap().is_none());
        assert_eq!(authenticate(&server, "expired").await.unwrap_err(), "Credentials are expired");
        let sent = &server.received()[0];
        assert_eq!(sent["apiVersion"], "authentication.k8s.io/v1");
        assert_eq!(sent["spec"], json!({"token": "jane", "audiences": ["api", "other"]}));
    }

    #[tokio::test]
    async fn transient_errors_have_limited_retries() {
        let server =
            TestWebhook::start(|review| (if review["spec"]["token"] == "forbidden" { 403 } else { 500 }, json!({})))
                .await;
        assert!(authenticate(&server, "any").await.is_err());
        assert_eq!(server.received().len(), 5);
        assert!(authenticate(&server, "forbidden").await.is_err());
        assert_eq!(server.received().len(), 6);
    }
}
