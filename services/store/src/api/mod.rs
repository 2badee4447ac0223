//! The client port: etcd's services and the Trireme-specific ones.
mod actors;
mod auth;
mod cluster;
mod kv;
mod lease;
mod maintenance;
mod multiplex;
mod spans;
mod store;
mod watch;

use tonic::service::Routes;
use trireme_proto::etcdserverpb as etcd;
use trireme_proto::store::v1::store_server::StoreServer;
use trireme_proto::trireme::actors::v1::actors_server::ActorsServer;
use trireme_proto::trireme::multiplex::v1::multiplex_server::MultiplexServer;
use trireme_proto::trireme::spans::v1::spans_server::SpansServer;
use trireme_service::CancellationToken;

use crate::raft::{Node, View};

/// The maximum request size (etcd's default).
pub(crate) const MAX_REQUEST_BYTES: usize = 3 << 19;
/// The maximum message size of etcd's transport.
const ETCD_MAX_MESSAGE_BYTES: usize = MAX_REQUEST_BYTES + (512 << 10);
/// The maximum message size here. Up to this size, an oversized request gets the same error as from etcd.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// Settings of the client services.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// The size of all versions, in bytes, at which writes are rejected.
    pub(crate) quota: usize,
    /// The interval between progress notifications on idle watches that requested them.
    pub(crate) progress_interval: std::time::Duration,
    /// The approximate election timeout.
    pub(crate) election_timeout: std::time::Duration,
    /// The minimum TTL of a lease, in seconds.
    pub(crate) min_ttl: i64,
    /// Cancelled when the store shuts down.
    pub(crate) shutdown: CancellationToken,
}

/// A handle to all services of the client port.
#[derive(Clone)]
struct Api {
    node: Node,
    settings: Settings,
}

impl Api {
    /// A header with this revision.
    fn header(&self, revision: i64) -> Option<etcd::ResponseHeader> {
        Some(etcd::ResponseHeader {
            cluster_id: self.node.cluster_id(),
            member_id: self.node.id(),
            revision,
            raft_term: self.node.cluster_status().term,
        })
    }

    /// A header with this member's latest revision.
    fn current_header(&self) -> Option<etcd::ResponseHeader> {
        self.header(self.node.view().state.revision)
    }

    /// Returns a view with everything committed before the call, or this member's latest view if `serializable`.
    async fn view(&self, serializable: bool) -> crate::error::Result<std::sync::Arc<View>> {
        if !serializable {
            self.node.read_index().await?;
        }
        Ok(self.node.view())
    }
}

/// The services of the client port.
pub(crate) fn routes(node: Node, settings: Settings) -> Routes {
    let api = Api { node, settings };
    let mut routes = Routes::default();
    macro_rules! add {
        ($server:path) => {
            routes = routes.add_service(
                <$server>::new(api.clone())
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
                    .max_encoding_message_size(usize::MAX),
            );
        };
    }
    add!(etcd::kv_server::KvServer<Api>);
    add!(etcd::watch_server::WatchServer<Api>);
    add!(etcd::lease_server::LeaseServer<Api>);
    add!(etcd::cluster_server::ClusterServer<Api>);
    add!(etcd::maintenance_server::MaintenanceServer<Api>);
    add!(etcd::auth_server::AuthServer<Api>);
    add!(StoreServer<Api>);
    add!(MultiplexServer<Api>);
    add!(SpansServer<Api>);
    add!(ActorsServer<Api>);
    routes.prepare()
}
