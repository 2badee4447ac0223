//! The actor that calls the agents of the other machines.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use anyhow::Context as _;
use futures::future::join_all;
use rustls::ClientConfig;
use tokio::{sync::watch, time::timeout};
use trireme_cluster::failover::AGENT_PORT;
use trireme_machine::{host, process::probe};
use trireme_proto::trireme::agent::v1::agent_client::AgentClient;
use trireme_service::{
    actor::{self, Address, Limits},
    tls,
};

use super::{Local, View, VirtualAddresses};

pub(super) const TIMEOUT: Duration = Duration::from_millis(1500);
const INTERVAL: Duration = Duration::from_secs(2);

/// After a panic it starts from the state directory.
#[derive(Clone)]
pub(super) struct Caller {
    local: Local,
    tls: Arc<ClientConfig>,
    /// Why this machine cannot be called.
    warning: Option<String>,
    published: watch::Sender<View>,
}

/// Why a machine is called.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    /// It has this name and API port in the control plane.
    Member(String, u16),
    /// It had this API port in an earlier generation.
    Former(u16),
    /// It is the API's virtual address, or was a member when this machine joined.
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    SameGeneration(VirtualAddresses),
    /// The older of the two machines is stopping, or they are separate clusters.
    OtherGeneration,
    /// Its API server is ready, but its agent does not respond.
    NoAgent,
    Unreachable,
}

pub(super) fn start(
    local: Local,
    tls: Arc<ClientConfig>,
    warning: Option<String>,
    published: watch::Sender<View>,
) -> Address<Caller> {
    let caller = Caller { local, tls, warning, published };
    actor::spawn("caller", move || caller.clone(), Limits::default())
}

impl Caller {
    /// Calls every machine, and again after the interval.
    fn call_all(&mut self, context: &mut Context<Self>) {
        let caller = self.clone();
        let round = async move {
            let call = async |(address, target): (Ipv4Addr, Target)| {
                let outcome = caller.call(address, &target).await;
                (address, target, outcome)
            };
            anyhow::Ok(join_all(caller.targets()?.into_iter().map(call)).await)
        };
        context.spawn(round.into_actor(self).map(|outcomes, this, context| {
            let previous = this.published.borrow().clone();
            let mut view = match outcomes {
                Ok(outcomes) => summarize(this.local.virtual_addresses, &previous, outcomes),
                Err(error) => View { problems: vec![format!("{error:#}")], ..View::default() },
            };
            view.warnings.extend(this.warning.clone());
            for finding in view.problems.iter().filter(|problem| !previous.problems.contains(problem)) {
                tracing::warn!("{finding}");
            }
            this.published.send_replace(view);
            context.run_later(INTERVAL, Self::call_all);
        }));
    }

    fn targets(&self) -> anyhow::Result<BTreeMap<Ipv4Addr, Target>> {
        let state = &self.local.state;
        let peers = state.cluster()?.and_then(|cluster| cluster.member).map(|member| member.peers).unwrap_or_default();
        let others = peers.into_iter().chain(self.local.virtual_addresses.api);
        let mut targets = BTreeMap::from_iter(others.map(|address| (address, Target::Other)));
        targets.extend(state.history()?.former_servers.iter().map(|it| (*it.ip(), Target::Former(it.port()))));
        for (name, server) in state.processes().known_servers() {
            targets.insert(server.address, Target::Member(name, server.port));
        }
        targets.retain(|address, _| !host::has_address(*address));
        Ok(targets)
    }

    async fn call(&self, address: Ipv4Addr, target: &Target) -> Outcome {
        let exchange = async {
            // The certificate has that name at whichever address the machine is reached.
            let url = format!("https://{address}:{AGENT_PORT}");
            let mut client = AgentClient::new(tls::channel(&url, Some(self.tls.clone()), Some("localhost"))?);
            self.local.meet(address, client.exchange(self.local.describe()?).await?.into_inner())
        };
        let ca = self.local.state.pki_dir().join("ca.crt");
        match (timeout(TIMEOUT, exchange).await.context("no response").flatten(), target) {
            (Ok(addresses), _) => addresses.map_or(Outcome::OtherGeneration, Outcome::SameGeneration),
            (Err(_), Target::Member(_, port) | Target::Former(port))
                if probe::is_api_server_ready(SocketAddrV4::new(address, *port), &ca, TIMEOUT / 2).await =>
            {
                Outcome::NoAgent
            }
            (Err(_), _) => Outcome::Unreachable,
        }
    }
}

/// A machine that missed a call keeps its virtual addresses, so that they do not move back and forth.
fn summarize(own: VirtualAddresses, previous: &View, outcomes: Vec<(Ipv4Addr, Target, Outcome)>) -> View {
    let mut view = View::default();
    for (address, target, outcome) in outcomes {
        let reported = match outcome {
            Outcome::SameGeneration(addresses) => Some(addresses),
            _ => previous.virtual_addresses.get(&address).copied(),
        };
        view.virtual_addresses.extend(reported.map(|addresses| (address, addresses)));
        match (target, outcome) {
            (Target::Member(name, _), Outcome::SameGeneration(addresses)) if addresses != own => {
                view.warnings.push(format!(
                    "api.address or network.loadBalancerPool differs on {name}, and a virtual address moves only among \
                     the machines that have it; `trireme config set` on that machine changes them"
                ));
            }
            (Target::Member(name, _), Outcome::NoAgent) => view.warnings.push(format!(
                "the agent of {name} does not respond at {address}:{AGENT_PORT}, so `trireme recover` could not stop that \
                 machine; upgrade it, or open the port"
            )),
            (Target::Former(_), Outcome::NoAgent) => view.problems.push(format!(
                "{address} still serves an earlier generation of this cluster, and its agent does not respond on port \
                 {AGENT_PORT}; run `trireme down` there, and move its state directory aside"
            )),
            _ => {}
        }
    }
    view
}

impl Actor for Caller {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.call_all(context);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);

    fn view(previous: &View, target: Target, outcome: Outcome) -> View {
        let own = VirtualAddresses { api: Some([192, 0, 2, 100].into()), pool: None };
        summarize(own, previous, vec![(OTHER, target, outcome)])
    }

    #[test]
    fn an_earlier_generation_that_cannot_be_stopped_is_a_problem() {
        let problems = |target, outcome| view(&View::default(), target, outcome).problems;
        assert!(problems(Target::Former(6443), Outcome::NoAgent)[0].starts_with("192.0.2.2 still serves"));
        assert!(problems(Target::Former(6443), Outcome::Unreachable).is_empty());
        assert!(problems(Target::Member("b".to_owned(), 6443), Outcome::NoAgent).is_empty(), "as during an upgrade");
    }

    #[test]
    fn other_virtual_addresses_are_reported_and_remembered() {
        let member = || Target::Member("b".to_owned(), 6443);
        let first = view(&View::default(), member(), Outcome::SameGeneration(VirtualAddresses::default()));
        assert!(first.warnings[0].contains("differs on b"), "{first:?}");
        let missed = view(&first, member(), Outcome::Unreachable);
        assert!(!missed.virtual_addresses[&OTHER].contains([192, 0, 2, 100].into()));
    }
}
