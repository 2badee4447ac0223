//! The plugin with the whole profile. The expected results follow kube-scheduler's `dynamicresources`.

use std::collections::{BTreeMap, VecDeque};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use trireme_machinery::labels::Selector;

use super::*;
use crate::algorithm::{self, CycleState, First};
use crate::cache::Cache;
use crate::devices::results;
use crate::devices::testing::{DRIVER, claim, local, request, with, with_status};
use crate::framework::Permit;
use crate::plugins::{Profile, device_queueing_hint};
use crate::testing::{PodBuilder, node, pod};

type Reservations = Vec<Box<dyn Reservation>>;

/// The nodes `n1` and `n2` with this many devices, and the class `c`.
fn cluster(counts: [usize; 2]) -> Cache {
    let mut cache = Cache::default();
    for (name, count) in ["n1", "n2"].into_iter().zip(counts) {
        cache.set_node(node(name).build());
        cache
            .devices_mut()
            .add_slice(name, local(name, (0..count).map(|at| json!({"name": format!("d{at}")})).collect()));
    }
    cache.devices_mut().add_class("c", json!({"extendedResourceName": "example.com/gpu"}));
    cache
}

fn simple_claim(name: &str) -> Arc<ResourceClaim> {
    claim(name, json!({"requests": [request("r", json!({}))]}))
}

fn user_of(claim: &str) -> PodBuilder {
    pod("p").set(&["spec", "resourceClaims"], json!([{"name": "a", "resourceClaimName": claim}]))
}

/// Reserves the best node. The error has the message, and whether PostFilter would write.
fn schedule(cache: &mut Cache, pod: PodBuilder) -> Result<(String, Reservations), (String, bool)> {
    let (profile, pod, replicas) = (Profile::default(), pod.info(), &Selector::nothing());
    let (node, reservations) = cache.with_snapshot_for(&pod, |snapshot| {
        let input = SchedulingInput { pod: &pod, snapshot, replicas };
        let state = CycleState::new(&profile, input).map_err(|why| (why.refusal.unwrap(), false))?;
        let feasible = state
            .filter(&mut Default::default(), &mut 0)
            .map_err(|why| (why.to_string(), state.post_filter().is_some()));
        state.error().map_or(Ok(()), |error| Err((error, false)))?;
        let node = algorithm::score(&profile, input, &feasible?.nodes, &mut First);
        Ok::<_, (String, bool)>((node.name().to_owned(), state.reservations(node)))
    })?;
    reservations.iter().for_each(|reservation| reservation.reserve(cache));
    Ok((node, reservations))
}

fn outcome(cache: &mut Cache, pod: PodBuilder) -> String {
    schedule(cache, pod).map_or_else(|(message, _)| message, |(node, _)| node)
}

#[test]
fn a_pod_waits_for_its_claims() {
    let cache = &mut cluster([1, 1]);
    assert_eq!(outcome(cache, user_of("a")), "could not find ResourceClaim \"default/a\"");
    let templated = pod("p").set(&["spec", "resourceClaims"], json!([{"name": "a", "resourceClaimTemplateName": "t"}]));
    assert!(is_waiting(&templated.clone().info(), cache.devices()));
    assert_eq!(outcome(cache, templated.clone()), "pod \"default/p\": ResourceClaim not created yet");
    let status = |entry: Value| templated.clone().set(&["status", "resourceClaimStatuses"], json!([entry]));
    assert_eq!(outcome(cache, status(json!({"name": "a"}))), "n1");
    cache.devices_mut().add_claim(simple_claim("a"));
    assert_eq!(
        outcome(cache, status(json!({"name": "a", "resourceClaimName": "a"}))),
        "ResourceClaim default/a was not created for Pod default/p (Pod is not owner)"
    );
}

#[test]
fn a_device_is_held_while_its_claim_is_in_flight() {
    let cache = &mut cluster([0, 1]);
    ["a", "b"].into_iter().for_each(|name| cache.devices_mut().add_claim(simple_claim(name)));
    let (node, reservations) = schedule(cache, user_of("a")).unwrap();
    assert_eq!(node, "n2");
    assert_eq!(outcome(cache, user_of("a")), "resource claim default/a is in the process of being allocated");
    assert_eq!(outcome(cache, user_of("b")), "0/2 nodes are available: 2 cannot allocate all claims.");
    reservations[0].unreserve(cache);
    assert_eq!(outcome(cache, user_of("b")), "n2");
}

#[test]
fn a_claim_that_rules_out_every_node_is_released_unless_others_use_it() {
    let cache = &mut cluster([1, 1]);
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["gone"]}]});
    for (reserved_for, releases) in [(None, true), (Some("p"), true), (Some("other"), false)] {
        let consumers = Vec::from_iter(reserved_for.map(|uid| json!({"resource": "pods", "name": uid, "uid": uid})));
        let status = json!({"allocation": {"nodeSelector": {"nodeSelectorTerms": [term]}}, "reservedFor": consumers});
        cache.devices_mut().add_claim(with_status(&simple_claim("a"), status));
        let message = "0/2 nodes are available: 2 resourceclaim not available on the node.".to_owned();
        assert_eq!(schedule(cache, user_of("a")).err(), Some((message, releases)));
    }
}

#[test]
fn the_node_with_the_earliest_subrequest_wins() {
    let cache = &mut cluster([1, 2]);
    let sub = |name: &str, count: u8| json!({"name": name, "deviceClassName": "c", "count": count});
    cache
        .devices_mut()
        .add_claim(claim("a", json!({"requests": [{"name": "r", "firstAvailable": [sub("x", 2), sub("y", 1)]}]})));
    assert_eq!(outcome(cache, user_of("a")), "n2");
}

#[test]
fn a_selector_error_on_one_node_fails_the_attempt() {
    let cache = &mut cluster([1, 0]);
    let slice = local("n2", json!([{"name": "d", "attributes": {"ok": {"bool": true}}}]));
    cache.devices_mut().add_slice("n2", slice);
    cache
        .devices_mut()
        .add_class("c", json!({"selectors": [{"cel": {"expression": format!("device.attributes['{DRIVER}'].ok")}}]}));
    cache.devices_mut().add_claim(simple_claim("a"));
    let error = outcome(cache, user_of("a"));
    assert!(error.starts_with("running \"DynamicResources\" filter plugin: class c: selector #0 on device"), "{error}");
}

#[test]
fn the_binding_waits_for_the_conditions_of_the_device() {
    let cache = &mut cluster([0, 0]);
    let device = json!({"name": "d", "bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]});
    cache.devices_mut().add_slice("n1", local("n1", json!([device])));
    cache.devices_mut().add_claim(simple_claim("a"));
    let (_, reservations) = schedule(cache, user_of("a")).unwrap();
    let written = cache.devices().claims_in_flight().next().unwrap().clone();
    reservations[0].pre_bound(cache);
    let mut permit_with = |name: &str| {
        let condition = json!({"type": name, "status": "True", "reason": "R", "message": "m", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let status = json!({"allocation": allocation(&written), "reservedFor": [{"resource": "pods", "name": "p", "uid": "p"}],
            "devices": [{"driver": DRIVER, "pool": "n1", "device": "d", "conditions": [condition]}]});
        cache.devices_mut().add_claim(with_status(&written, status));
        reservations[0].permit(cache, cache.node("n1").unwrap())
    };
    assert_eq!(permit_with("Other"), Permit::Wait);
    assert_eq!(permit_with("Attached"), Permit::Allow);
    assert_eq!(
        permit_with("Broken"),
        Permit::Deny("device binding failed: claim=a, reason=R, message=\"m\"".to_owned())
    );
    assert!(schedule(cache, user_of("a")).err().unwrap().1, "the failed claim is released");
    let later = Timestamp::now() + jiff::SignedDuration::from_mins(11);
    assert_eq!(binding_conditions::are_met(&written, later), Err("device binding timeout: claim=a".to_owned()));
}

#[test]
fn an_extended_resource_comes_from_a_device_plugin_or_else_from_its_class() {
    let cache = &mut cluster([0, 2]);
    let user = |amount| pod("p").request("example.com/gpu", amount);
    assert_eq!(outcome(cache, user("3")), "0/2 nodes are available: 2 cannot allocate all claims.");
    assert_eq!(outcome(cache, pod("p").request("deviceclass.resource.kubernetes.io/c", "2")), "n2");
    cache.set_node(node("n1").set(&["status", "allocatable", "example.com/gpu"], "1".into()).build());
    let (node, reservations) = schedule(cache, user("1")).unwrap();
    assert_eq!((node.as_str(), reservations.len()), ("n1", 0));
    assert_eq!(
        outcome(cache, user("2")),
        "0/2 nodes are available: 1 Insufficient example.com/gpu, 1 cannot allocate all claims."
    );
}

#[test]
fn init_containers_reuse_the_devices_of_later_containers() {
    let container = |name: &str, count: &str| json!({"name": name, "resources": {"requests": {"cpu": "1", "example.com/gpu": count}}});
    let sidecar = with(container("sidecar", "1"), json!({"restartPolicy": "Always"}));
    let pod = (pod("p")
        .set(&["spec", "initContainers"], json!([container("small", "1"), sidecar, container("large", "5")])))
    .set(&["spec", "containers"], json!([container("main", "2")]));
    let (claim, mappings) = extended::new_claim(&pod.info(), &["example.com/gpu"], cluster([0, 0]).devices()).unwrap();
    let requests = claim.spec.unwrap().devices.unwrap().requests.unwrap().into_iter();
    assert_eq!(
        Vec::from_iter(requests.map(|it| format!("{}={}", it.name, it.exactly.unwrap().count.unwrap()))),
        ["container-1-request-1=1", "container-2-request-1=3", "container-3-request-1=2"]
    );
    assert_eq!(
        Vec::from_iter(mappings.iter().map(|it| format!("{}={}", it.container_name, &it.request_name[10..11]))),
        ["sidecar=1", "main=3", "small=1", "large=3", "large=2"]
    );
}

#[test]
fn only_its_own_claims_and_freed_devices_requeue_a_pod() {
    let helps = |change| device_queueing_hint(&[NAME].into(), &user_of("a").info(), &DeviceEvent::Claim(change));
    let (free, allocated) = (simple_claim("b"), with_status(&simple_claim("b"), json!({"allocation": {}})));
    assert!(helps(Change::Added(simple_claim("a"))));
    assert!(helps(Change::Updated { old: allocated.clone(), new: free.clone() }));
    assert!(helps(Change::Deleted(allocated.clone())));
    assert!(!helps(Change::Added(free.clone())));
    assert!(!helps(Change::Updated { old: free.clone(), new: allocated }));
    assert!(!helps(Change::Deleted(free)));
}

/// A scheduler whose informer lags, whose writes are late or fail, and which is replaced now and then.
#[derive(Default)]
struct Simulation {
    cache: Cache,
    /// The API server's claims.
    stored: BTreeMap<ObjectKey, Arc<ResourceClaim>>,
    revision: usize,
    /// The latest writes, which the informer has yet to report.
    unreported: VecDeque<Arc<ResourceClaim>>,
    /// Each with the revision of its write, once that has succeeded.
    in_flight: Vec<(Reservations, Arc<ResourceClaim>, Option<usize>)>,
}

impl Simulation {
    /// Three exclusive devices on each node, and one for all nodes that has four slots.
    fn start_leader(&mut self) {
        (self.cache, self.unreported, self.in_flight) = (cluster([3, 3]), VecDeque::new(), Vec::new());
        let shared =
            json!([{"name": "shared", "allowMultipleAllocations": true, "capacity": {"slots": {"value": "4"}}}]);
        self.cache
            .devices_mut()
            .add_slice("net", with(local("net", shared), json!({"nodeName": null, "allNodes": true})));
        self.stored.values().for_each(|claim| self.cache.devices_mut().add_claim(claim.clone()));
    }

    fn store(&mut self, claim: Arc<ResourceClaim>) {
        self.revision += 1;
        self.stored.insert(claim.key(), claim.clone());
        self.unreported.push_back(claim);
    }

    fn step(&mut self, rng: &mut StdRng) {
        let key = ObjectKey::new("default", format!("c{}", rng.random_range(0..self.stored.len())));
        let at = rng.random_range(0..self.in_flight.len().max(1));
        match (rng.random_range(0..100), self.in_flight.get(at).map(|(_, claim, written)| (claim.clone(), *written))) {
            (0, _) => self.start_leader(),
            (1..30, _) if self.cache.devices().claim(&key).is_some_and(|claim| allocation(claim).is_none()) => {
                let Ok((_, reservations)) = schedule(&mut self.cache, user_of(&key.name)) else { return };
                let claim = self.cache.devices().claims_in_flight().find(|claim| claim.key() == key).unwrap();
                self.in_flight.push((reservations, claim.clone(), None));
            }
            (30..50, _) => {
                self.unreported.pop_front().into_iter().for_each(|claim| self.cache.devices_mut().add_claim(claim))
            }
            (50..60, _) if allocation(&self.stored[&key]).is_some() => {
                self.store(with_status(&self.stored[&key], json!({})))
            }
            (60..75, Some((claim, None))) if allocation(&self.stored[&claim.key()]).is_none() => {
                self.store(claim);
                self.in_flight[at].2 = Some(self.revision);
            }
            (75..80, Some((_, None))) => self.in_flight.swap_remove(at).0[0].unreserve(&mut self.cache),
            (80.., Some((_, Some(written)))) if self.revision - self.unreported.len() >= written => {
                self.in_flight.swap_remove(at).0[0].pre_bound(&mut self.cache);
            }
            _ => {}
        }
    }

    /// The used quarters of each device.
    fn usage(&self) -> BTreeMap<(&str, &str), u32> {
        let mut usage = BTreeMap::new();
        for result in self.stored.values().flat_map(|claim| results(claim)) {
            let quarters = result.consumed_capacity.as_ref().map_or(4, |amounts| amounts["slots"].0.parse().unwrap());
            *usage.entry((result.pool.as_str(), result.device.as_str())).or_default() += quarters;
        }
        usage
    }
}

#[test]
fn no_device_is_allocated_twice() {
    let mut was_full = false;
    for seed in 0..20 {
        let (rng, mut simulation) = (&mut StdRng::seed_from_u64(seed), Simulation::default());
        for at in 0..12 {
            let amount = rng.random_range(1..=2);
            let fields = match at % 3 {
                0 => json!({"capacity": {"requests": {"slots": amount.to_string()}}}),
                _ => json!({"count": amount}),
            };
            simulation.store(claim(&format!("c{at}"), json!({"requests": [request("r", fields)]})));
        }
        simulation.start_leader();
        for step in 0..1000 {
            simulation.step(rng);
            let usage = simulation.usage();
            assert!(usage.values().all(|quarters| *quarters <= 4), "seed {seed}, step {step}: {usage:?}");
            was_full |= usage.values().sum::<u32>() == 7 * 4;
        }
    }
    assert!(was_full, "the devices were never all in use");
}
