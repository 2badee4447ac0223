//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod root {
    use crate::access::Guard;
    use crate::{Context, Error, Launcher, ServingArgs, endpoints, report_startup_error};
    use std::net::SocketAddr;
    use std::process::ExitCode;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `endpoints`")]
    pub mod pages {
        pub use crate::endpoints::*;
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Launcher`")]
    pub type Harness = Launcher;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `report_startup_error`")]
    pub fn complain(name: &str, error: &anyhow::Error) -> ExitCode {
        report_startup_error(name, error)
    }

    impl Context {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `serve_endpoints`")]
        pub async fn serve_pages(
            &self,
            address: &str,
            tls: Option<endpoints::Tls>,
        ) -> Result<Option<SocketAddr>, Error> {
            self.serve_endpoints(address, tls).await
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `serve_secure_endpoints`")]
        pub async fn serve_secure_pages(
            &self,
            args: &ServingArgs,
            port: u16,
            guard: Option<Guard>,
        ) -> Result<Option<SocketAddr>, Error> {
            self.serve_secure_endpoints(args, port, guard).await
        }
    }
}

pub(crate) mod access {
    use crate::access::{Access, CacheTtls, Caller, DelegationArgs, Guard, IdentityHeaders, ReviewFuture};
    use crate::tls::Peer;
    use std::collections::BTreeMap;

    #[doc(hidden)]
    pub use crate::access::RequestAttributes as Wish;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ReviewFuture`")]
    pub type Answer<'a, T> = ReviewFuture<'a, T>;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CacheTtls`")]
    pub type Lives = CacheTtls;

    impl DelegationArgs {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `is_configured`")]
        pub fn is_asked_for(&self) -> bool {
            self.is_configured()
        }
    }

    impl Guard {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `needs_cluster_config`")]
        pub fn learns(&self) -> bool {
            self.needs_cluster_config()
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `apply_cluster_config`")]
        pub fn learn(&self, data: &BTreeMap<String, String>) {
            self.apply_cluster_config(data)
        }
    }

    impl IdentityHeaders {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `is_identity_header`")]
        pub fn reads(&self, header: &str) -> bool {
            self.is_identity_header(header)
        }
    }

    impl Caller {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `from_peer`")]
        pub fn of(peer: &Peer) -> Option<Self> {
            Self::from_peer(peer)
        }
    }

    impl Access {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `authenticate_token`")]
        pub async fn caller(&self, token: &str) -> Result<Option<Caller>, String> {
            self.authenticate_token(token).await
        }
    }
}

mod backoff {
    use crate::backoff::Backoff;
    use std::time::Duration;

    impl Backoff {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `next_delay`")]
        pub fn wait(&mut self) -> Duration {
            self.next_delay()
        }
    }
}

pub(crate) mod endpoints {
    use crate::endpoints::{DebugEndpoints, EndpointResponse, handle};
    use crate::health::Health;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `EndpointResponse`")]
    pub type Page = EndpointResponse;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `DebugEndpoints`")]
    pub type Own = DebugEndpoints;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `handle`")]
    pub async fn answer(health: &Health, path: &str, query: &str) -> Option<EndpointResponse> {
        handle(health, path, query).await
    }
}

mod health {
    use crate::endpoints::EndpointResponse;
    use crate::health::{Flag, Health, Scope};

    impl Health {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `handle`")]
        pub async fn answer(&self, path: &str, query: &str) -> Option<EndpointResponse> {
            self.handle(path, query).await
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `add_manual_check`")]
        pub fn flag(&self, name: impl Into<String>, scope: Scope) -> Flag {
            self.add_manual_check(name, scope)
        }
    }
}

pub(crate) mod kubeconfig {
    use crate::kubeconfig::load_data_or_file;
    use std::path::Path;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `load_data_or_file`")]
    pub fn either(data: &str, file: &str, base: &Path) -> Result<Option<Vec<u8>>, String> {
        load_data_or_file(data, file, base)
    }
}

pub(crate) mod tls {
    use crate::tls::{CaBundle, accept_any_client, accept_any_server};
    use rustls::client::danger::ServerCertVerifier;
    use rustls::server::danger::ClientCertVerifier;
    use std::sync::Arc;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CaBundle`")]
    pub type Authorities = CaBundle;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `accept_any_client`")]
    pub fn any_client() -> Arc<dyn ClientCertVerifier> {
        accept_any_client()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `accept_any_server`")]
    pub fn any_server() -> Arc<dyn ServerCertVerifier> {
        accept_any_server()
    }

    #[doc(hidden)]
    pub use crate::tls::ServerTrustPolicy as ServerJudge;
}
