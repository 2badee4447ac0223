//! Front proxy authentication.

use trireme_machinery::status::Status;
use trireme_service::access::{Caller, IdentityHeaders};
use trireme_service::tls::CaBundle;

use crate::{AggregationArgs, Request};

/// Accepts the identity headers of requests that an API server proxied.
pub struct FrontProxy {
    client_ca: CaBundle,
    allowed_names: Vec<String>,
    headers: IdentityHeaders,
}

impl FrontProxy {
    /// Trusts the certificates that the `--requestheader-*` flags describe.
    ///
    /// # Errors
    /// The CA file cannot be read.
    pub fn new(args: &AggregationArgs) -> anyhow::Result<Self> {
        Ok(Self {
            client_ca: CaBundle::from_file(&args.requestheader_client_ca_file)?,
            allowed_names: args.requestheader_allowed_names.clone(),
            headers: IdentityHeaders {
                username: vec!["x-remote-user".to_owned()],
                uid: vec!["x-remote-uid".to_owned()],
                groups: vec!["x-remote-group".to_owned()],
                extra_prefixes: vec!["x-remote-extra-".to_owned()],
            },
        })
    }

    /// Checks that the request comes from an API server.
    ///
    /// # Errors
    /// 401 for any other client.
    pub fn verify(&self, request: &Request<'_>) -> Result<(), Status> {
        let proxy = self.client_ca.verify_client(request.peer_certificates).map_err(|_| unauthorized())?;
        let is_allowed = self.allowed_names.is_empty() || self.allowed_names.contains(&proxy.common_name);
        if is_allowed { Ok(()) } else { Err(unauthorized()) }
    }

    /// The user on whose behalf an API server sent the request.
    ///
    /// # Errors
    /// 401 if the client is not an API server, or specifies no user.
    pub fn authenticate(&self, request: &Request<'_>) -> Result<Caller, Status> {
        self.verify(request)?;
        let headers = request.head.headers.iter();
        let headers = headers.map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into()));
        self.headers.caller(&headers.collect::<Vec<_>>()).ok_or_else(unauthorized)
    }
}

fn unauthorized() -> Status {
    Status::unauthorized("Unauthorized")
}
