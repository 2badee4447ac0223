//! Queries the store's members and the other API servers.

use std::collections::BTreeSet;

use anyhow::Context as _;
use futures::future::join_all;
use http::Method;
use http_body_util::{BodyExt as _, Limited};
use serde_json::Value;
use tokio::time::timeout;
use trireme_machinery::meta;
use trireme_machinery::status::Status;
use trireme_proto::trireme::actors::v1::QueryRequest;
use trireme_service::actor::report::{Query, Replica, Report};
use trireme_service::tls::{self, CaBundle, Identity};

use super::{Actors, LOCAL, LOST_RETENTION, TIMEOUT};
use crate::aggregation::identity_headers;
use crate::controllers::identity::{ADDRESS_ANNOTATION, IDENTITY_LABEL, is_expired};
use crate::outbound::dial::{Endpoint, empty_body};
use crate::storage::client::Member;
use crate::types::Context;

/// A name that the certificate of every API server has.
const SERVER_NAME: &str = "kubernetes.default.svc";
const MAX_REPORT_BYTES: usize = 32 << 20;

impl Actors {
    pub(super) async fn query_store(&self, query: &Query) -> Vec<Replica> {
        if !query.selects_service("store") {
            return Vec::new();
        }

        let members = self.engine.client.members().into_iter().zip(&self.config.etcd_servers);
        let responses = join_all(members.map(|(member, url)| async move {
            let result = query_member(member, query).await;
            result.unwrap_or_else(|error| Some(Replica::unread("store", url, format!("{error:#}"))))
        }));
        responses.await.into_iter().flatten().collect()
    }

    /// Queries the API servers that have an identity Lease, other than this one.
    pub(super) async fn query_peers(&self, context: &Context, query: &Query, leases: &[Value]) -> Vec<Replica> {
        let mut addresses = BTreeSet::new();
        let mut own_address = None;
        for lease in leases.iter().filter(|lease| meta::label(lease, IDENTITY_LABEL).is_some()) {
            let address = meta::annotation(lease, ADDRESS_ANNOTATION);
            if meta::name(lease) == self.lease_name {
                own_address = address;
            } else if !is_expired(lease, context.now, LOST_RETENTION.as_secs().cast_signed()) {
                addresses.insert(address.unwrap_or(meta::name(lease)));
            }
        }
        // A replaced server may have had this one's address.
        addresses.retain(|address| Some(*address) != own_address);

        let responses = join_all(addresses.into_iter().map(|address| async move {
            let result = self.query_peer(context, query, address).await;
            result.unwrap_or_else(|error| {
                let reason = format!("{error:#}; any replicas that are connected to it are missing too");
                vec![Replica::unread("apiserver", address, reason)]
            })
        }));
        responses.await.concat()
    }

    /// Passes the user on as a front proxy does, so that the peer authorizes the query too.
    async fn query_peer(&self, context: &Context, query: &Query, address: &str) -> anyhow::Result<Vec<Replica>> {
        let (host, port) = address.rsplit_once(':').context("it advertises no address")?;
        let config = &self.config;
        let (Some(ca), Some(certificate), Some(key)) =
            (&config.client_ca_file, &config.proxy_client_cert_file, &config.proxy_client_key_file)
        else {
            anyhow::bail!("calling another API server needs --client-ca-file and --proxy-client-cert-file");
        };
        let identity = Identity::from_files(certificate, key)?;
        let tls = tls::client_config(&CaBundle::from_file(ca)?, Some(&identity), &["http/1.1"])?;
        let tls = Some((SERVER_NAME, tls));
        let endpoint = Endpoint { host, port: port.parse()?, untrusted: false, connect_timeout: TIMEOUT, tls };

        let method = if query.crash.is_some() { Method::POST } else { Method::GET };
        let path = format!("{}?{}&{LOCAL}", context.info.path, query.encode());
        let exchange = async {
            let response = endpoint.send(method, &path, identity_headers(&context.user), empty_body()).await;
            let (head, body) = response.map_err(|error| anyhow::Error::msg(Status::from(error).message))?.into_parts();
            let body = Limited::new(body, MAX_REPORT_BYTES).collect().await.map_err(anyhow::Error::msg)?.to_bytes();
            if !head.status.is_success() {
                let status = serde_json::from_slice::<Status>(&body);
                anyhow::bail!(status.map_or_else(|_| head.status.to_string(), |status| status.message));
            }
            let report = serde_json::from_slice::<Report>(&body);
            anyhow::Ok(report.ok().context("its release does not report actors")?.replicas)
        };
        // The peer itself waits for its processes for up to `TIMEOUT`.
        timeout(TIMEOUT * 2, exchange).await.ok().context("it has not responded in time")?
    }
}

/// Returns `None` if the query selects another member.
async fn query_member(mut member: Member, query: &Query) -> anyhow::Result<Option<Replica>> {
    let request = QueryRequest { query: query.encode() };
    match timeout(TIMEOUT, member.actors.query(request)).await {
        Ok(Ok(response)) => Ok(serde_json::from_slice(&response.get_ref().replica)?),
        Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
            anyhow::bail!("it does not report actors, as etcd does not")
        }
        Ok(Err(status)) => anyhow::bail!("{}", status.message()),
        Err(_) => anyhow::bail!("no response within {} s", TIMEOUT.as_secs()),
    }
}
