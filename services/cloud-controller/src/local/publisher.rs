//! The actor that serves chosen Service ports at local addresses, where Docker can publish them.
//!
//! Each port forwards to one load balancer: the first that exposes it, for as long as it does.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use actix::{Actor, Handler, Message, MessageResult};
use anyhow::Context as _;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use tokio::net::{TcpListener, TcpStream};
use trireme_client::{Object as _, ObjectKey, Store, Tasks};
use trireme_service::actor::{self, Address, Limits};
use trireme_service::tasks;

use crate::config::PublishedPort;
use crate::objects::ServiceExt as _;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// `accept` fails while the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Publisher {
    ports: BTreeSet<u16>,
    services: Store<Service>,
    holders: BTreeMap<u16, Holder>,
}

struct Holder {
    service: Service,
    address: IpAddr,
}

/// Gives a load balancer those of its ports that are published and free.
#[derive(Message)]
#[rtype(result = "PortConflicts")]
pub(super) struct Publish {
    pub(super) service: Service,
    pub(super) address: IpAddr,
}

/// The published ports in a Service's spec, each with the other Service that has it, if any.
pub(super) type PortConflicts = BTreeMap<u16, Option<ObjectKey>>;

/// Frees the ports of Services, by UID.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum Withdraw {
    Service(String),
    AllExcept(BTreeSet<String>),
}

/// Returns the address to forward a client's connection to, or `None` to close it.
#[derive(Message)]
#[rtype(result = "Option<SocketAddr>")]
struct Resolve {
    port: u16,
    client: IpAddr,
}

impl Publisher {
    pub(super) async fn start(
        published: &[PublishedPort],
        services: Store<Service>,
        tasks: &Tasks,
    ) -> anyhow::Result<Address<Self>> {
        let ports: BTreeSet<u16> = published.iter().map(|published| published.port).collect();
        let create = move || Self { ports: ports.clone(), services: services.clone(), holders: BTreeMap::new() };
        let publisher = actor::spawn("publisher", create, Limits::default());
        for PublishedPort { port, listen } in published {
            let listener = TcpListener::bind(listen).await;
            let listener = listener.with_context(|| format!("--publish: failed to listen on {listen}"))?;
            tasks.spawn(format!("publish-{listen}"), accept(listener, *port, publisher.clone()));
        }
        Ok(publisher)
    }

    fn publish(&mut self, service: &Service, address: IpAddr) -> PortConflicts {
        self.holders.retain(|port, holder| holder.service.uid() != service.uid() || has_port(service, *port));
        let mut conflicts = PortConflicts::new();
        for port in self.ports.iter().copied().filter(|port| has_port(service, *port)) {
            let other = self.other_holder(service, port);
            if other.is_none() {
                self.holders.insert(port, Holder { service: service.clone(), address });
            }
            conflicts.insert(port, other);
        }
        conflicts
    }

    /// The other Service that holds the port, if any. After a restart, only the Services' statuses record that.
    fn other_holder(&self, service: &Service, port: u16) -> Option<ObjectKey> {
        match self.holders.get(&port) {
            Some(holder) => (holder.service.uid() != service.uid()).then(|| holder.service.key()),
            None if has_port_in_status(service, port) => None,
            None => {
                let mut others = self.services.list().into_iter().filter(|other| other.uid() != service.uid());
                others.find(|other| has_port_in_status(other, port)).map(|other| other.key())
            }
        }
    }
}

fn has_port(service: &Service, port: u16) -> bool {
    let is_tcp = |protocol: &Option<String>| protocol.as_deref().is_none_or(|protocol| protocol == "TCP");
    service.wants_load_balancer()
        && service
            .ports()
            .iter()
            .any(|service_port| service_port.port == i32::from(port) && is_tcp(&service_port.protocol))
}

fn has_port_in_status(service: &Service, port: u16) -> bool {
    let mut served = service.port_statuses().filter(|status| status.protocol == "TCP" && status.error.is_none());
    has_port(service, port) && served.any(|status| status.port == i32::from(port))
}

/// The nodes see this process as the client, so the real client's address is checked here.
fn is_client_allowed(service: &Service, client: IpAddr) -> bool {
    let ranges = service.spec.as_ref().and_then(|spec| spec.load_balancer_source_ranges.as_deref()).unwrap_or_default();
    let contains =
        |range: &String| range.trim().parse().is_ok_and(|range: IpNet| range.contains(&client.to_canonical()));
    ranges.is_empty() || ranges.iter().any(contains)
}

impl Actor for Publisher {
    type Context = actix::Context<Self>;
}

impl Handler<Publish> for Publisher {
    type Result = MessageResult<Publish>;

    fn handle(&mut self, Publish { service, address }: Publish, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.publish(&service, address))
    }
}

impl Handler<Withdraw> for Publisher {
    type Result = ();

    fn handle(&mut self, withdraw: Withdraw, _: &mut Self::Context) {
        self.holders.retain(|_, holder| match &withdraw {
            Withdraw::Service(uid) => holder.service.uid() != uid,
            Withdraw::AllExcept(uids) => uids.contains(holder.service.uid()),
        });
    }
}

impl Handler<Resolve> for Publisher {
    type Result = Option<SocketAddr>;

    fn handle(&mut self, Resolve { port, client }: Resolve, _: &mut Self::Context) -> Self::Result {
        let holder = self.holders.get(&port).filter(|holder| is_client_allowed(&holder.service, client))?;
        Some(SocketAddr::new(holder.address, port))
    }
}

async fn accept(listener: TcpListener, port: u16, publisher: Address<Publisher>) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                let (publisher, client) = (publisher.clone(), client.ip());
                tasks::detach(async move {
                    if let Err(error) = forward(stream, Resolve { port, client }, publisher).await {
                        tracing::debug!(port, %client, error = format!("{error:#}"), "closed connection");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(port, %error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn forward(mut client: TcpStream, resolve: Resolve, publisher: Address<Publisher>) -> anyhow::Result<()> {
    let target = publisher.send(resolve).await?.context("no load balancer accepts this connection")?;
    let mut server = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await??;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::from_json;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn service(name: &str, ports: Value, statuses: Value) -> Service {
        from_json(&json!({
            "metadata": {"namespace": "default", "name": name, "uid": name},
            "spec": {"type": "LoadBalancer", "ports": ports},
            "status": {"loadBalancer": {"ingress": [{"ports": statuses}]}},
        }))
    }

    fn publisher(services: &[&Service]) -> Publisher {
        let services = Store::of(Vec::new(), services.iter().map(|service| (*service).clone()));
        Publisher { ports: [80, 443].into(), services, holders: BTreeMap::new() }
    }

    #[test]
    fn a_port_stays_with_its_first_service_until_released() {
        let first = service("first", json!([{"port": 80}, {"port": 443, "protocol": "UDP"}, {"port": 81}]), json!([]));
        let second = service("second", json!([{"port": 80}, {"port": 443}]), json!([]));
        let mut publisher = publisher(&[]);
        assert_eq!(publisher.publish(&first, ADDRESS), [(80, None)].into());
        assert_eq!(publisher.publish(&second, ADDRESS), [(80, Some(first.key())), (443, None)].into());
        assert_eq!(publisher.publish(&first, ADDRESS), [(80, None)].into());
        assert_eq!(publisher.publish(&service("first", json!([{"port": 81}]), json!([])), ADDRESS), [].into());
        assert_eq!(publisher.publish(&second, ADDRESS), [(80, None), (443, None)].into());
    }

    #[test]
    fn a_port_returns_to_its_service_after_a_restart() {
        let holder = service("holder", json!([{"port": 80}]), json!([{"port": 80, "protocol": "TCP"}]));
        let other = service("other", json!([{"port": 80}]), json!([{"port": 80, "protocol": "TCP", "error": "a/B"}]));
        let mut publisher = publisher(&[&holder, &other]);
        assert_eq!(publisher.publish(&other, ADDRESS), [(80, Some(holder.key()))].into());
        assert_eq!(publisher.publish(&holder, ADDRESS), [(80, None)].into());
    }

    #[test]
    fn source_ranges_apply_to_the_real_client() {
        let limited = from_json(&json!({"spec": {"loadBalancerSourceRanges": [" 10.0.0.0/8", "fd00::/8"]}}));
        for (client, allowed) in [("10.1.2.3", true), ("::ffff:10.1.2.3", true), ("127.0.0.1", false)] {
            assert_eq!(is_client_allowed(&limited, client.parse().unwrap()), allowed, "{client}");
            assert!(is_client_allowed(&Service::default(), client.parse().unwrap()));
        }
    }
}
