//! Chooses devices on one node for all unallocated claims of a Pod, by a depth-first search in Kubernetes' order.
//!
//! The search's only state is its stack of choices, against which each further device is checked.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use k8s_openapi::api::resource::v1::{DeviceConstraint, ResourceClaim};
use trireme_client::Object as _;
use trireme_machinery::quantity::Quantity;

use super::capacity::{self, Amounts};
use super::request::{self, Request};
use super::slice::{Counters, Device, NodeDevices, Unusable};
use super::{Devices, PoolId};
use crate::model::NodeInfo;

/// The API's limit.
const MAX_DEVICES_PER_CLAIM: usize = 32;
/// This bounds the depth of the recursion.
const MAX_DEVICES_PER_POD: usize = 256;
/// The API's limit on `firstAvailable`, and the score of a request's first choice.
const MAX_SUBREQUESTS: usize = 8;
/// The steps that all nodes of an attempt share. A step is one device checked, or one unit of CEL cost.
const SHARED_STEPS: u64 = 4_000_000;
/// The steps that each node has in addition.
const STEPS_PER_NODE: u64 = 2_000;

/// Why a node is rejected on which the steps have run out.
pub(crate) const TIMEOUT_MESSAGE: &str = "timed out trying to allocate devices";

/// The requests of some claims, ready to be tried on any node.
pub(crate) struct Allocator<'a> {
    devices: &'a Devices,
    pub(super) claims: Vec<Arc<ResourceClaim>>,
    pub(super) requests: Vec<Request>,
    /// The positions in `requests` of each request's alternatives.
    alternatives: Vec<Range<usize>>,
    free_counters: RefCell<HashMap<&'a PoolId, Counters>>,
}

/// A device for a request.
#[derive(Debug, Clone)]
pub(crate) struct Choice<'a> {
    /// The position in [`Allocator::requests`].
    pub(super) request: usize,
    pub(super) device: &'a Device,
    pub(super) consumed: Amounts,
}

/// Why no devices were chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The claims cannot be allocated on this node.
    NoFit(String),
    /// A selector is faulty. That fails the whole attempt, so that the fault is not hidden by other nodes.
    Error(String),
}

/// Bounds the work of one scheduling attempt, which blocks all other Pods.
#[derive(Debug)]
pub(crate) struct Budget {
    shared: Cell<u64>,
    /// What is left for the current node.
    node: Cell<u64>,
}

struct Search<'s, 'a> {
    allocator: &'s Allocator<'a>,
    budget: &'s Budget,
    node: NodeDevices<'a>,
    /// [`Self::is_eligible`] by request and device.
    eligible: Vec<Vec<Option<bool>>>,
    chosen: Vec<Choice<'a>>,
    /// A reason that is more helpful than the lack of devices.
    obstacle: Option<String>,
}

// === impl Allocator ===

impl<'a> Allocator<'a> {
    /// Fails if the claims cannot be allocated on any node.
    pub(crate) fn new(devices: &'a Devices, claims: Vec<Arc<ResourceClaim>>) -> Result<Self, String> {
        let (mut requests, mut alternatives) = (Vec::new(), Vec::new());
        for (position, claim) in claims.iter().enumerate() {
            let Some(spec) = request::spec(claim) else { continue };
            let is_unknown = |it: &DeviceConstraint| it.match_attribute.is_none() && it.distinct_attribute.is_none();
            if let Some(at) = spec.constraints.iter().flatten().position(is_unknown) {
                let claim = claim.key();
                return Err(format!(
                    "claim {claim}, constraint #{at}: empty constraint (unsupported constraint type?)"
                ));
            }
            for request in spec.requests.iter().flatten() {
                let start = requests.len();
                requests.extend(Request::alternatives(devices, (position, claim), request)?);
                alternatives.push(start..requests.len());
            }
        }
        Ok(Self { devices, claims, requests, alternatives, free_counters: RefCell::default() })
    }

    /// The first choice of devices that satisfies all claims on this node.
    pub(crate) fn allocate(&self, node: &NodeInfo, budget: &Budget) -> Result<Vec<Choice<'a>>, Failure> {
        let (node, eligible) = (self.devices.pools.on_node(node), vec![Vec::new(); self.requests.len()]);
        let mut search = Search { allocator: self, budget, node, eligible, chosen: Vec::new(), obstacle: None };
        if budget.for_one_node(|| search.satisfy(0))? { Ok(search.chosen) } else { Err(search.no_fit()) }
    }

    /// The fewest devices that the claim's requests after this position need.
    fn needed_after(&self, position: usize, claim: usize) -> usize {
        let later = self.alternatives[position + 1..].iter().map(|range| &self.requests[range.clone()]);
        let later = later.take_while(|alternatives| alternatives[0].claim == claim);
        later.filter_map(|it| it.iter().map(Request::min_count).min()).fold(0, usize::saturating_add)
    }

    pub(crate) fn has_subrequests(&self) -> bool {
        self.requests.iter().any(|request| request.rank.is_some())
    }

    /// The earlier the chosen subrequests are listed, the higher.
    pub(crate) fn score(&self, choices: &[Choice<'_>]) -> i64 {
        let ranks = choices.chunk_by(|a, b| a.request == b.request).filter_map(|it| self.requests[it[0].request].rank);
        ranks.map(|rank| MAX_SUBREQUESTS.saturating_sub(rank) as i64).sum()
    }
}

// === impl Search ===

impl<'a> Search<'_, 'a> {
    /// Satisfies the request at this position and all later ones, or leaves the choices as they were.
    fn satisfy(&mut self, position: usize) -> Result<bool, Failure> {
        let allocator = self.allocator;
        let Some(alternatives) = allocator.alternatives.get(position) else { return Ok(true) };
        for at in alternatives.clone() {
            self.budget.spend(1)?;
            let is_satisfied = match allocator.requests[at].count {
                Some(count) => self.has_room(position, at, count) && self.pick(position, at, 0, count)?,
                None => self.take_all(position, at)?,
            };
            if is_satisfied {
                return Ok(true);
            }
        }
        for at in alternatives.clone() {
            if self.are_eligible(at, 0, allocator.requests[at].min_count(), 0)? {
                return Ok(false);
            }
        }
        // No other choice for the earlier requests can help.
        Err(self.no_fit())
    }

    fn no_fit(&mut self) -> Failure {
        let invalid = self.node.unusable.iter().find_map(|(pool, why)| match why {
            Unusable::Invalid(reason) => Some(format!("invalid resource pools were encountered ({pool}: {reason})")),
            Unusable::Incomplete => None,
        });
        Failure::NoFit(self.obstacle.take().or(invalid).unwrap_or_else(|| "cannot allocate all claims".to_owned()))
    }

    /// Chooses `count` devices from `first` on, and continues with the next request.
    fn pick(&mut self, position: usize, at: usize, first: usize, count: usize) -> Result<bool, Failure> {
        if count == 0 {
            return self.satisfy(position + 1);
        }
        for device in first..self.node.devices.len() {
            if !self.is_eligible(at, device)? || !self.try_choose(at, device)? {
                continue;
            }
            if self.pick(position, at, device + 1, count - 1)? {
                return Ok(true);
            }
            self.chosen.pop();
            // Without this, a request for one device more than there are would try every subset.
            if !self.are_eligible(at, device + 1, count, self.chosen.len())? {
                break;
            }
        }
        Ok(false)
    }

    /// Chooses all matching devices, of which there must be one, and continues with the next request.
    fn take_all(&mut self, position: usize, at: usize) -> Result<bool, Failure> {
        let request = &self.allocator.requests[at];
        if let Some((pool, why)) = self.node.unusable.first() {
            let state = if matches!(why, Unusable::Incomplete) { "being updated" } else { "invalid" };
            let reason = format!("asks for all devices, but resource pool {pool} is currently {state}");
            return Err(Failure::NoFit(self.describe(request, &reason)));
        }
        let mut matching = Vec::new();
        for (index, device) in self.node.devices.iter().enumerate() {
            self.budget.spend(1)?;
            if self.matches(request, device)? {
                matching.push(index);
            }
        }
        let before = self.chosen.len();
        let mut fits = !matching.is_empty() && self.has_room(position, at, matching.len());
        for device in matching {
            fits = fits && self.is_eligible(at, device)? && self.try_choose(at, device)?;
        }
        if fits && self.satisfy(position + 1)? {
            return Ok(true);
        }
        self.chosen.truncate(before);
        Ok(false)
    }

    /// Whether the claim and the Pod may have this many more devices, and those of the claim's later requests.
    fn has_room(&mut self, position: usize, at: usize, count: usize) -> bool {
        let request = &self.allocator.requests[at];
        let count = count.saturating_add(self.allocator.needed_after(position, request.claim));
        let (what, limit) = if count > MAX_DEVICES_PER_CLAIM - self.chosen_for(request.claim).count() {
            ("claim", MAX_DEVICES_PER_CLAIM)
        } else if count > MAX_DEVICES_PER_POD - self.chosen.len() {
            ("Pod", MAX_DEVICES_PER_POD)
        } else {
            return true;
        };
        if self.obstacle.is_none() {
            let reason = format!("adding {count} devices exceeds the {what} limit of {limit}");
            self.obstacle = Some(self.describe(request, &reason));
        }
        false
    }

    fn describe(&self, request: &Request, reason: &str) -> String {
        format!("claim {}, request {}: {reason}", self.allocator.claims[request.claim].key(), request.name)
    }

    fn chosen_for(&self, claim: usize) -> impl Iterator<Item = &Choice<'a>> {
        self.chosen.iter().filter(move |choice| self.allocator.requests[choice.request].claim == claim)
    }

    /// Whether the request selects the device, whatever its state.
    fn matches(&self, request: &Request, device: &Device) -> Result<bool, Failure> {
        for (origin, selector) in &request.selectors {
            if !selector.matches(origin, device, self.budget)? {
                return Ok(false);
            }
        }
        Ok(capacity::consumption(device.spec.capacity.as_ref(), &request.capacity).is_some())
    }

    /// Whether the request could have the device, apart from the other choices.
    fn is_eligible(&mut self, at: usize, index: usize) -> Result<bool, Failure> {
        self.budget.spend(1)?;
        self.eligible[at].resize(self.node.devices.len(), None);
        if let Some(is_eligible) = self.eligible[at][index] {
            return Ok(is_eligible);
        }
        let (devices, request, device) =
            (self.allocator.devices, &self.allocator.requests[at], self.node.devices[index]);
        let is_free = devices.uses(device).iter().all(|used| device.is_shareable() && used.share_id.is_some());
        let is_eligible = (is_free || request.admin_access)
            && self.matches(request, device)?
            && devices.taints(device).all(|taint| request.tolerates(taint));
        Ok(*self.eligible[at][index].insert(is_eligible))
    }

    /// Whether `count` devices from `first` on are eligible, and not taken by the first `choices` choices.
    fn are_eligible(&mut self, at: usize, first: usize, mut count: usize, choices: usize) -> Result<bool, Failure> {
        for index in first..self.node.devices.len() {
            let (request, device) = (&self.allocator.requests[at], self.node.devices[index]);
            count -=
                usize::from(self.is_eligible(at, index)? && !self.is_taken(request, device, &self.chosen[..choices]));
            if count == 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Admin access may have a device that another claim has, but not one that its own claim has.
    fn is_taken(&self, request: &Request, device: &Device, choices: &[Choice<'_>]) -> bool {
        let mut choices = choices.iter().filter(|choice| std::ptr::eq(choice.device, device));
        !device.is_shareable()
            && choices
                .any(|choice| !request.admin_access || self.allocator.requests[choice.request].claim == request.claim)
    }

    /// Adds an eligible device to the choices, if it is compatible with them.
    fn try_choose(&mut self, at: usize, index: usize) -> Result<bool, Failure> {
        self.budget.spend(self.chosen.len() as u64)?;
        let (request, device) = (&self.allocator.requests[at], self.node.devices[index]);
        if self.is_taken(request, device, &self.chosen)
            || !self.meets_constraints(request, device)
            || !self.has_counters(device)?
        {
            return Ok(false);
        }
        let mut consumed = Amounts::new();
        if device.is_shareable() {
            consumed = capacity::consumption(device.spec.capacity.as_ref(), &request.capacity).unwrap_or_default();
            if !self.has_capacity(device, &consumed)? {
                return Ok(false);
            }
        }
        self.chosen.push(Choice { request: at, device, consumed });
        Ok(true)
    }

    fn meets_constraints(&self, request: &Request, device: &Device) -> bool {
        let constraints = request::spec(&self.allocator.claims[request.claim]).and_then(|it| it.constraints.as_ref());
        let mut constraints = constraints.into_iter().flatten().filter(|it| request.is_in(it.requests.as_deref()));
        constraints.all(|constraint| {
            let must_match = constraint.match_attribute.is_some();
            let name = constraint.match_attribute.as_ref().or(constraint.distinct_attribute.as_ref());
            let Some((name, value)) = name.and_then(|name| Some((name, device.attribute(name)?))) else { return false };
            self.chosen_for(request.claim)
                .filter(|other| self.allocator.requests[other.request].is_in(constraint.requests.as_deref()))
                .all(|other| (other.device.attribute(name) == Some(value)) == must_match)
        })
    }

    /// Whether the pool's counters suffice for the device. A shared device consumes them only once.
    fn has_counters(&self, device: &'a Device) -> Result<bool, Failure> {
        let (devices, pool) = (self.allocator.devices, &device.id.pool);
        let is_used = |device: &Device| !devices.uses(device).is_empty();
        let is_among =
            |choices: &[Choice<'_>], device: &Device| choices.iter().any(|it| std::ptr::eq(it.device, device));
        if device.counters.is_empty() || device.is_shareable() && (is_used(device) || is_among(&self.chosen, device)) {
            return Ok(true);
        }
        self.budget.spend((device.counters.len() * (1 + self.chosen.len())) as u64)?;
        let mut free = self.allocator.free_counters.borrow_mut();
        let compute = || devices.pools.get(pool).map(|pool| pool.free_counters(is_used)).unwrap_or_default();
        let free = free.entry(pool).or_insert_with(compute);
        let others = self.chosen.iter().enumerate().filter(|(at, Choice { device: other, .. })| {
            other.id.pool == *pool
                && !(other.is_shareable() && (is_used(other) || is_among(&self.chosen[..*at], other)))
        });
        let others = Vec::from_iter(others.map(|(_, choice)| &choice.device.counters));
        Ok(device.counters.iter().all(|(counter, amount)| {
            let needed = sum(amount, others.iter().filter_map(|other| other.get(counter)));
            free.get(counter).is_some_and(|free| needed <= *free)
        }))
    }

    /// Whether a shared device has these amounts left.
    fn has_capacity(&self, device: &Device, consumed: &Amounts) -> Result<bool, Failure> {
        let uses = self.allocator.devices.uses(device);
        self.budget.spend((consumed.len() * (1 + uses.len())) as u64)?;
        // A claim that is in flight may be listed twice.
        let shares: HashMap<_, _> = uses.iter().map(|used| (&used.share_id, &used.consumed)).collect();
        let chosen = self.chosen.iter().filter(|choice| std::ptr::eq(choice.device, device)).map(|it| &it.consumed);
        let all = Vec::from_iter(shares.into_values().chain(chosen));
        Ok(device.spec.capacity.iter().flatten().all(|(name, capacity)| {
            let Some(amount) = consumed.get(name) else { return false };
            sum(amount, all.iter().filter_map(|amounts| amounts.get(name))) <= capacity::parse(&capacity.value)
        }))
    }
}

fn sum<'q>(first: &Quantity, others: impl Iterator<Item = &'q Quantity>) -> Quantity {
    others.fold(first.clone(), |sum, amount| sum.add(amount))
}

// === impl Failure ===

impl Failure {
    pub(super) fn timeout() -> Self {
        Self::NoFit(TIMEOUT_MESSAGE.to_owned())
    }
}

// === impl Budget ===

impl Default for Budget {
    fn default() -> Self {
        Self { shared: Cell::new(SHARED_STEPS), node: Cell::new(0) }
    }
}

impl Budget {
    /// A node may take half of the shared steps that are left, so that one hard node does not starve the others.
    fn for_one_node<T>(&self, search: impl FnOnce() -> T) -> T {
        let lent = self.shared.get() / 2;
        self.node.set(lent + STEPS_PER_NODE);
        let result = search();
        self.shared.set(self.shared.get() - lent.saturating_sub(self.node.get()));
        result
    }

    pub(super) fn remaining(&self) -> u64 {
        self.node.get()
    }

    pub(super) fn spend(&self, steps: u64) -> Result<(), Failure> {
        let left = self.node.get().checked_sub(steps);
        self.node.set(left.unwrap_or(0));
        left.map(drop).ok_or_else(Failure::timeout)
    }
}
