//! Clients that act as service accounts, with tokens from the TokenRequest API.

use std::time::Duration;

use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::api::Api;
use crate::client::Client;
use crate::config::Config;
use crate::context;
use crate::error::Error;
use crate::params::PostParams;
use crate::token::{Bearer, Issuer};

/// The lifetime of a requested token. It is renewed after four fifths of that.
const TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

/// Creates clients that act as service accounts and share one connection.
#[derive(Debug, Clone)]
pub struct ServiceAccounts {
    requester: Client,
    anonymous: Client,
}

/// A service account, and an API through which its tokens may be requested.
struct Account {
    api: Api<ServiceAccount>,
    namespace: String,
    name: String,
}

impl Client {
    /// Clients that act as service accounts, with tokens that this client requests.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn service_accounts(&self) -> Result<ServiceAccounts, Error> {
        // A certificate would take precedence over the token.
        let config = Config { identity: None, token: None, ..self.config().clone() };
        Ok(ServiceAccounts { requester: self.clone(), anonymous: Client::new(config)? })
    }
}

impl ServiceAccounts {
    /// A client that acts as this service account, which is created on first use.
    #[must_use]
    pub fn client(&self, namespace: &str, name: &str) -> Client {
        let api = self.requester.namespaced(namespace);
        let account = Account { api, namespace: namespace.to_owned(), name: name.to_owned() };
        self.anonymous.with_bearer(Bearer::from_issuer(account))
    }
}

#[async_trait::async_trait]
impl Issuer for Account {
    async fn issue(&self) -> Result<(Duration, String), Error> {
        // This runs during a reconciliation, whose fence does not cover the account's shard.
        let token = context::detached(self.token()).await?;
        Ok((TOKEN_LIFETIME * 4 / 5, token))
    }
}

impl Account {
    async fn token(&self) -> Result<String, Error> {
        match self.request_token().await {
            Err(error) if error.is_not_found() => {
                self.create().await?;
                self.request_token().await
            }
            other => other,
        }
    }

    async fn request_token(&self) -> Result<String, Error> {
        let request = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": {"expirationSeconds": TOKEN_LIFETIME.as_secs()},
        });
        let response = self.api.create_subresource(&self.name, "token", &request).await?;
        let token = response.pointer("/status/token").and_then(Value::as_str);
        token.map(str::to_owned).ok_or_else(|| Error::decode("TokenRequest", "no token in its status"))
    }

    async fn create(&self) -> Result<(), Error> {
        let (name, namespace) = (Some(self.name.clone()), Some(self.namespace.clone()));
        let metadata = ObjectMeta { name, namespace, ..ObjectMeta::default() };
        let account = ServiceAccount { metadata, ..ServiceAccount::default() };
        match self.api.create(&PostParams::default(), &account).await {
            Err(error) if error.is_already_exists() => Ok(()),
            other => other.map(drop),
        }
    }
}
