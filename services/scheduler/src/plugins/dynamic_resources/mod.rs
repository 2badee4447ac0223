//! DynamicResources requires the nodes on which all of a Pod's ResourceClaims are allocated or can be, and prefers
//! those that satisfy the earliest subrequests.
//!
//! As in Kubernetes, preemption frees no devices.

mod binding_conditions;
mod extended;
mod reservation;
#[cfg(test)]
mod tests;
mod writes;

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerExtendedResourceRequest;
use k8s_openapi::api::resource::v1::ResourceClaim;
use trireme_client::placement::node_term;
use trireme_client::{Change, Object as _, ObjectKey};
use trireme_machinery::placement::NodeTerm;

use self::reservation::{ClaimRelease, ClaimReservation};
use crate::devices::{self, Allocator, Budget, Choice, DeviceEvent, Devices, Failure, allocation, consumers};
use crate::framework::{
    Check, Filter, Prepared, Rejection, Reservation, SchedulingInput, Score, Scorer, normalize_to_max,
};
use crate::hints::ClusterEvent;
use crate::model::{ClaimReference, NodeInfo, PodInfo};

pub(crate) const NAME: &str = "DynamicResources";
/// The API's limit on `status.reservedFor`.
const MAX_CONSUMERS: usize = 256;

pub(crate) struct DynamicResources;

/// The cycle state.
struct Claims<'a> {
    pod: &'a PodInfo,
    devices: &'a Devices,
    allocated: Vec<Allocated<'a>>,
    unallocated: Vec<Arc<ResourceClaim>>,
    /// The Pod's extended resources that a class provides.
    extended_resources: Vec<&'a str>,
    /// The claim that an earlier attempt created for them. It must be deleted first.
    leftover: Option<&'a Arc<ResourceClaim>>,
    /// By the extended resources that a node delegates.
    plans: RefCell<HashMap<Vec<&'a str>, Rc<Plan<'a>>>>,
    budget: Budget,
    /// The outcome of the search on each node, by name.
    searched: RefCell<HashMap<String, Result<Rc<Found<'a>>, Rejection>>>,
    /// An allocated claim that has ruled out an otherwise feasible node, and that this Pod can release.
    obstacle: RefCell<Option<&'a Arc<ResourceClaim>>>,
    error: RefCell<Option<String>>,
}

struct Allocated<'a> {
    claim: &'a Arc<ResourceClaim>,
    /// One of these must match; `None` for all nodes.
    nodes: Option<Vec<NodeTerm>>,
}

/// The claims to allocate on a node.
struct Plan<'a> {
    allocator: Allocator<'a>,
    /// If there are any, the last claim is the one for the extended resources.
    mappings: Vec<ContainerExtendedResourceRequest>,
}

struct Found<'a> {
    plan: Rc<Plan<'a>>,
    choices: Vec<Choice<'a>>,
}

// === impl DynamicResources ===

impl Filter for DynamicResources {
    fn name(&self) -> &'static str {
        NAME
    }

    fn discounts_evicted_pods(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        match Claims::new(input) {
            Ok(None) => Prepared::Skip,
            Ok(Some(claims)) => Prepared::Check(claims),
            Err(reason) => Prepared::Refuse(reason),
        }
    }

    fn helps(&self, _: &PodInfo, event: &ClusterEvent) -> bool {
        match event {
            ClusterEvent::Node { old: Some(old), new } if old.allocatable != new.allocatable => true,
            ClusterEvent::PodItself { old, new } => old.devices != new.devices,
            // A failed binding cycle, whose allocations were in flight.
            ClusterEvent::PodGone { pod, .. } => pod.devices.is_some(),
            _ => event.changes_node_labels(),
        }
    }
}

impl Score for DynamicResources {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Searches again, which only Pods with subrequests pay for.
    fn prepare<'a>(&self, input: SchedulingInput<'a>, _: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>> {
        let claims = Claims::new(input).ok()??;
        let has_subrequests = claims.plan(Vec::new()).ok()?.allocator.has_subrequests();
        has_subrequests.then_some(claims as Box<dyn Scorer>)
    }
}

/// The queueing hint for a Pod that this plugin rejected.
pub(crate) fn device_event_helps(pod: &PodInfo, event: &DeviceEvent) -> bool {
    let is_own = |claim: &ResourceClaim| {
        let mut names = references(pod).iter().filter_map(|reference| match reference {
            ClaimReference::Named(name) | ClaimReference::Generated(name) => Some(name),
            ClaimReference::Pending => None,
        });
        claim.metadata.namespace.as_deref() == Some(pod.namespace())
            && (names.any(|name| Some(name) == claim.metadata.name.as_ref()) || is_owned_by(claim, pod))
    };
    match event {
        DeviceEvent::Claim(Change::Added(claim)) => is_own(claim),
        DeviceEvent::Claim(Change::Updated { old, new }) => {
            let is_freed = allocation(old).is_some() && allocation(old) != allocation(new);
            is_freed || is_own(new) && (old.status != new.status || old.uid() != new.uid())
        }
        DeviceEvent::Claim(Change::Deleted(claim)) => allocation(claim).is_some() || is_own(claim),
        // Deleting a slice can complete a pool, and deleting a class can leave its extended resource to another.
        DeviceEvent::Slice(_) | DeviceEvent::Class(_) => true,
        DeviceEvent::TaintRule(Change::Updated { old, new }) => old.spec != new.spec,
        DeviceEvent::TaintRule(change) => matches!(change, Change::Deleted(_)),
    }
}

/// Whether the Pod waits for a write that is about to happen, which is not worth reporting.
pub(crate) fn is_waiting(pod: &PodInfo, devices: &Devices) -> bool {
    let claim = |name: &String| devices.claim(&ObjectKey::new(pod.namespace(), name));
    let is_waiting = |reference: &ClaimReference| match reference {
        ClaimReference::Pending => true,
        ClaimReference::Generated(name) => claim(name).is_none_or(|claim| devices.is_changing(claim)),
        ClaimReference::Named(name) => claim(name).is_some_and(|claim| devices.is_changing(claim)),
    };
    devices.unavailable.is_none() && references(pod).iter().any(is_waiting)
}

fn references(pod: &PodInfo) -> &[ClaimReference] {
    pod.devices.as_ref().map_or(&[], |devices| &devices.claims)
}

fn is_owned_by(claim: &ResourceClaim, pod: &PodInfo) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.uid == pod.uid())
}

fn is_reserved_for(claim: &ResourceClaim, uid: &str) -> bool {
    consumers(claim).iter().any(|consumer| consumer.uid == uid)
}

/// The claim, if the Pod can use it now.
fn resolve<'a>(
    pod: &PodInfo,
    reference: &ClaimReference,
    devices: &'a Devices,
) -> Result<&'a Arc<ResourceClaim>, String> {
    if let Some(reason) = &devices.unavailable {
        return Err(reason.clone());
    }
    let (ClaimReference::Named(name) | ClaimReference::Generated(name)) = reference else {
        return Err(format!("pod \"{}\": ResourceClaim not created yet", pod.key()));
    };
    let key = ObjectKey::new(pod.namespace(), name);
    let claim = devices.claim(&key).ok_or_else(|| format!("could not find ResourceClaim \"{key}\""))?;
    if claim.is_deleting() {
        Err(format!("resourceclaim {name:?} is being deleted"))
    } else if matches!(reference, ClaimReference::Generated(_)) && !is_owned_by(claim, pod) {
        Err(format!("ResourceClaim {key} was not created for Pod {} (Pod is not owner)", pod.key()))
    } else if devices.is_changing(claim) {
        Err(format!("resource claim {key} is in the process of being allocated"))
    } else if consumers(claim).len() >= MAX_CONSUMERS && !is_reserved_for(claim, pod.uid()) {
        Err("resourceclaim in use".to_owned())
    } else {
        Ok(claim)
    }
}

// === impl Claims ===

impl<'a> Claims<'a> {
    /// `None` if the Pod needs no devices.
    fn new(SchedulingInput { pod, snapshot, .. }: SchedulingInput<'a>) -> Result<Option<Box<Self>>, String> {
        if pod.devices.is_none() {
            return Ok(None);
        }
        let devices = snapshot.devices();
        let extended_resources = devices.extended_resources(pod);
        let leftover = extended::find_claim(pod, devices);
        if references(pod).is_empty() && extended_resources.is_empty() && leftover.is_none() {
            return Ok(None);
        }
        let mut claims = references(pod).iter().map(|it| resolve(pod, it, devices)).collect::<Result<Vec<_>, _>>()?;
        // A Pod may list a claim under several names.
        let mut seen = std::collections::HashSet::new();
        claims.retain(|claim| seen.insert(Arc::as_ptr(claim)));
        let (allocated, unallocated): (Vec<_>, Vec<_>) = claims.into_iter().partition(|it| allocation(it).is_some());
        let state = Box::new(Self {
            pod,
            devices,
            allocated: allocated.into_iter().map(Allocated::new).collect(),
            unallocated: unallocated.into_iter().cloned().collect(),
            extended_resources,
            leftover,
            plans: RefCell::default(),
            budget: Budget::default(),
            searched: RefCell::default(),
            obstacle: RefCell::default(),
            error: RefCell::default(),
        });
        state.plan(Vec::new())?;
        Ok(Some(state))
    }

    fn plan(&self, delegated: Vec<&'a str>) -> Result<Rc<Plan<'a>>, String> {
        if let Some(plan) = self.plans.borrow().get(&delegated) {
            return Ok(plan.clone());
        }
        let (mut claims, mut mappings) = (self.unallocated.clone(), Vec::new());
        if let Some((claim, its_mappings)) = extended::new_claim(self.pod, &delegated, self.devices) {
            claims.push(Arc::new(claim));
            mappings = its_mappings;
        }
        let plan = Rc::new(Plan { allocator: Allocator::new(self.devices, claims)?, mappings });
        self.plans.borrow_mut().insert(delegated, plan.clone());
        Ok(plan)
    }

    fn find(&self, node: &NodeInfo) -> Result<Rc<Found<'a>>, Rejection> {
        if let Some(found) = self.searched.borrow().get(node.name()) {
            return found.clone();
        }
        let found = self.search(node).map(Rc::new).map_err(Rejection::unresolvable);
        self.searched.borrow_mut().insert(node.name().to_owned(), found.clone());
        found
    }

    fn search(&self, node: &NodeInfo) -> Result<Found<'a>, String> {
        if let Some(error) = self.error.borrow().clone() {
            return Err(error);
        }
        if self.leftover.is_some() {
            return Err("cannot schedule extended resource claim".to_owned());
        }
        let mut unavailable =
            self.allocated.iter().filter(|it| !it.is_available_on(node)).map(|it| it.claim).peekable();
        if unavailable.peek().is_some() {
            let can_release =
                |claim: &&Arc<ResourceClaim>| consumers(claim).is_empty() || is_reserved_for(claim, self.pod.uid());
            self.obstacle.replace_with(|known| known.or_else(|| unavailable.find(can_release)));
            return Err("resourceclaim not available on the node".to_owned());
        }
        let delegated = self.extended_resources.iter().copied().filter(|name| devices::is_delegated(name, node));
        let plan = self.plan(delegated.collect())?;
        match plan.allocator.allocate(node, &self.budget) {
            Ok(choices) => Ok(Found { plan, choices }),
            Err(Failure::NoFit(reason)) => Err(reason),
            Err(Failure::Error(error)) => Err(self.error.borrow_mut().insert(error).clone()),
        }
    }
}

impl Check for Claims<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        self.find(node).map(drop)
    }

    fn reserve(&self, node: &NodeInfo) -> Option<Box<dyn Reservation>> {
        let found = self.find(node).ok()?;
        let allocations = found.plan.allocator.allocations(&found.choices, node.name());
        let allocated =
            Vec::from_iter(self.allocated.iter().map(|it| (it.claim.clone(), self.devices.write_lock(it.claim))));
        let is_needed = !allocations.is_empty() || !allocated.is_empty();
        let reservation = || ClaimReservation::new(self.pod, allocated, allocations, found.plan.mappings.clone());
        is_needed.then(|| Box::new(reservation()) as Box<dyn Reservation>)
    }

    fn error(&self) -> Option<String> {
        self.error.borrow().clone()
    }

    fn post_filter(&self) -> Option<Box<dyn Reservation>> {
        let claim = self.leftover.or(*self.obstacle.borrow()).filter(|claim| !self.devices.is_changing(claim))?;
        Some(Box::new(ClaimRelease::new(self.pod, claim, self.leftover.is_some())))
    }
}

impl Scorer for Claims<'_> {
    fn rate(&self, node: &NodeInfo) -> i64 {
        self.find(node).map_or(0, |found| found.plan.allocator.score(&found.choices))
    }

    fn normalize(&self, _: &[&NodeInfo], scores: &mut [i64]) {
        normalize_to_max(scores, false);
    }
}

// === impl Allocated ===

impl<'a> Allocated<'a> {
    fn new(claim: &'a Arc<ResourceClaim>) -> Self {
        let selector = allocation(claim).and_then(|allocation| allocation.node_selector.as_ref());
        let nodes = match binding_conditions::are_met(claim, Timestamp::now()) {
            Ok(_) => selector.map(|selector| selector.node_selector_terms.iter().map(node_term).collect()),
            Err(_) => Some(Vec::new()),
        };
        Self { claim, nodes }
    }

    fn is_available_on(&self, node: &NodeInfo) -> bool {
        self.nodes.as_ref().is_none_or(|terms| terms.iter().any(|term| term.matches(node.name(), node.labels())))
    }
}
