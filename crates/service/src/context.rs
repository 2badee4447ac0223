//! The handles that a service receives when it starts.

use std::net::SocketAddr;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::endpoints;
use crate::health::Health;
use crate::tasks::{OnPanic, Tasks};
use crate::{CommonArgs, Error};

/// The shared handles of a running service. Clones share them.
#[derive(Clone, Debug)]
pub struct Context {
    /// The service's name: apiserver, store, …
    pub name: &'static str,
    /// The shared flags.
    pub args: CommonArgs,
    /// Cancelled at shutdown; the service then returns from its main future.
    pub shutdown: CancellationToken,
    /// The service's health checks.
    pub health: Health,
    /// The service's additional HTTP endpoints under `/debug/`.
    pub debug_endpoints: endpoints::DebugEndpoints,
    /// The service's background tasks.
    pub tasks: Tasks,
}

impl Context {
    /// A context outside of a [`Launcher`](crate::Launcher), for tests that run a service in their own process.
    #[must_use]
    pub fn new(name: &'static str, args: CommonArgs) -> Self {
        let shutdown = CancellationToken::new();
        let (health, tasks) = (Health::new(shutdown.clone()), Tasks::new(shutdown.clone()));
        Self { name, args, health, debug_endpoints: endpoints::DebugEndpoints::default(), tasks, shutdown }
    }

    /// Serves the endpoints of [`endpoints`] in the background, at `--health-bind-address` or else `address`, with TLS
    /// if given. An empty address or `0` disables them. Returns the bound address.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub async fn serve_endpoints(
        &self,
        address: &str,
        tls: Option<endpoints::Tls>,
    ) -> Result<Option<SocketAddr>, Error> {
        let address = self.args.health_bind_address.as_deref().unwrap_or(address);
        if address.is_empty() || address == "0" {
            return Ok(None);
        }
        let listen_error = |source| Error::Listen { address: address.to_owned(), source };
        let listener = TcpListener::bind(address).await.map_err(listen_error)?;
        let local = listener.local_addr().map_err(listen_error)?;
        let server =
            endpoints::serve(listener, tls, self.health.clone(), self.debug_endpoints.clone(), self.shutdown.clone());
        self.tasks.spawn("endpoints", OnPanic::Log, server);
        Ok(Some(local))
    }
}
