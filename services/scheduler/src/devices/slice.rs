//! ResourceSlices, parsed and grouped into pools, and indexed by node.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::api::resource::v1::{self as api, DeviceAttribute, ResourceSlice};
use trireme_client::Change;
use trireme_client::placement::node_term;
use trireme_machinery::placement::NodeTerm;
use trireme_machinery::quantity::Quantity;

use super::{DeviceId, PoolId, capacity, selector};
use crate::model::NodeInfo;

/// Amounts by the names of a counter set and its counter.
pub(super) type Counters = BTreeMap<(String, String), Quantity>;

#[derive(Debug, Clone, Default)]
pub(super) struct Pools {
    pools: HashMap<PoolId, Pool>,
    /// The slices by their `nodeName`, which is empty for those that may reach several nodes.
    by_node: HashMap<String, BTreeMap<(PoolId, String), Arc<Slice>>>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Pool {
    /// The slices of all generations, by name.
    slices: BTreeMap<String, Arc<Slice>>,
    /// Computed on demand, and cleared when a slice changes.
    state: OnceLock<PoolState>,
}

/// The state of a pool's newest generation.
#[derive(Debug, Clone)]
struct PoolState {
    generation: i64,
    counters: Result<Counters, Unusable>,
}

/// Why a pool's devices cannot be allocated.
#[derive(Debug, Clone)]
pub(super) enum Unusable {
    /// The driver has not published all of its slices yet.
    Incomplete,
    Invalid(String),
}

#[derive(Debug)]
struct Slice {
    source: Arc<ResourceSlice>,
    pool: PoolId,
    /// `None` if each device has its own.
    reach: Option<Arc<Reach>>,
    devices: Vec<Device>,
}

#[derive(Debug)]
pub(super) struct Device {
    pub(super) id: DeviceId,
    pub(super) spec: api::Device,
    pub(super) reach: Arc<Reach>,
    pub(super) counters: Counters,
    pub(super) selector_results: selector::Results,
}

/// The nodes from which a device can be used.
#[derive(Debug)]
pub(super) enum Reach {
    Node(String),
    Selected(NodeSelector, Vec<NodeTerm>),
    AllNodes,
    Unknown,
}

/// What one node can use.
#[derive(Default)]
pub(super) struct NodeDevices<'a> {
    /// In the order in which they are tried.
    pub(super) devices: Vec<&'a Device>,
    pub(super) unusable: Vec<(&'a PoolId, &'a Unusable)>,
}

// === impl Pools ===

impl Pools {
    pub(super) fn apply(&mut self, change: &Change<ResourceSlice>) {
        if let Change::Updated { old, .. } | Change::Deleted(old) = change {
            self.remove(old);
        }
        if let Change::Added(new) | Change::Updated { new, .. } = change {
            let (node, key) = position(new);
            let (slice, pool) = (Arc::new(Slice::new(new)), self.pools.entry(key.0.clone()).or_default());
            pool.state.take();
            pool.slices.insert(key.1.clone(), slice.clone());
            self.by_node.entry(node).or_default().insert(key, slice);
        }
    }

    fn remove(&mut self, slice: &ResourceSlice) {
        let (node, key) = position(slice);
        if let Some(pool) = self.pools.get_mut(&key.0) {
            pool.state.take();
            pool.slices.remove(&key.1);
            if pool.slices.is_empty() {
                self.pools.remove(&key.0);
            }
        }
        if let Some(slices) = self.by_node.get_mut(&node) {
            slices.remove(&key);
            if slices.is_empty() {
                self.by_node.remove(&node);
            }
        }
    }

    pub(super) fn get(&self, id: &PoolId) -> Option<&Pool> {
        self.pools.get(id)
    }

    /// The node's devices by driver, pool and slice. Pools with binding conditions come last, since they delay the Pod.
    pub(super) fn on_node(&self, node: &NodeInfo) -> NodeDevices<'_> {
        let mut slices = Vec::from_iter([node.name(), ""].iter().filter_map(|name| self.by_node.get(*name)).flatten());
        slices.sort_by_key(|(key, _)| *key);
        let mut found = NodeDevices::default();
        for (_, slice) in slices {
            let Some(state) = self.get(&slice.pool).map(Pool::state) else { continue };
            let reaches = slice.reach.as_ref().map(|reach| reach.includes(node));
            if slice.source.spec.pool.generation != state.generation || reaches == Some(false) {
                continue;
            }
            let mut devices = slice.devices.iter().filter(|device| reaches.is_some() || device.reach.includes(node));
            match &state.counters {
                Ok(_) => found.devices.extend(devices),
                Err(why) if reaches.is_some() || devices.next().is_some() => found.unusable.push((&slice.pool, why)),
                Err(_) => {}
            }
        }
        let delaying = found.devices.iter().filter(|device| device.spec.binding_conditions.is_some());
        let delaying: HashSet<&PoolId> = delaying.map(|&device| &device.id.pool).collect();
        if !delaying.is_empty() {
            found.devices.sort_by_cached_key(|device| delaying.contains(&device.id.pool));
        }
        found
    }
}

/// The slice's keys in [`Pools::by_node`].
fn position(slice: &ResourceSlice) -> (String, (PoolId, String)) {
    let pool = PoolId { driver: slice.spec.driver.clone(), name: slice.spec.pool.name.clone() };
    (slice.spec.node_name.clone().unwrap_or_default(), (pool, slice.metadata.name.clone().unwrap_or_default()))
}

// === impl Pool ===

impl Pool {
    fn state(&self) -> &PoolState {
        self.state.get_or_init(|| {
            let generation = self.slices.values().map(|slice| slice.source.spec.pool.generation).max().unwrap_or(0);
            PoolState { generation, counters: validate(&Vec::from_iter(self.slices_of(generation))) }
        })
    }

    fn slices_of(&self, generation: i64) -> impl Iterator<Item = &Arc<Slice>> {
        self.slices.values().filter(move |slice| slice.source.spec.pool.generation == generation)
    }

    /// The counters that the devices in use have left.
    pub(super) fn free_counters(&self, is_used: impl Fn(&Device) -> bool) -> Counters {
        let state = self.state();
        let mut free = state.counters.clone().unwrap_or_default();
        let devices = self.slices_of(state.generation).flat_map(|slice| &slice.devices);
        for (counter, amount) in devices.filter(|device| is_used(device)).flat_map(|device| &device.counters) {
            free.get_mut(counter).into_iter().for_each(|free| *free = free.sub(amount));
        }
        free
    }
}

/// Checks what the API server cannot, because it spans slices. Returns the pool's counters.
fn validate(slices: &[&Arc<Slice>]) -> Result<Counters, Unusable> {
    let invalid = |reason: String| Err(Unusable::Invalid(reason));
    if slices.iter().any(|slice| slice.source.spec.pool.resource_slice_count != slices.len() as i64) {
        return Err(Unusable::Incomplete);
    }
    if let Some(field) = slices.iter().find_map(|slice| slice.unsupported_field()) {
        return invalid(format!("{field} are not supported"));
    }
    let (mut counters, mut sets, mut names) = (Counters::new(), HashSet::new(), HashSet::new());
    for set in slices.iter().flat_map(|slice| slice.source.spec.shared_counters.iter().flatten()) {
        if !sets.insert(&set.name) {
            return invalid(format!("duplicate counter set name {}", set.name));
        }
        counters.extend(counters_of(&set.name, &set.counters));
    }
    for device in slices.iter().flat_map(|slice| &slice.devices) {
        if !names.insert(&device.id.name) {
            return invalid(format!("duplicate device name {}", device.id.name));
        }
        if let Some((set, name)) = device.counters.keys().find(|counter| !counters.contains_key(counter)) {
            return invalid(format!("counter {name} not found in counter set {set}"));
        }
    }
    Ok(counters)
}

fn counters_of<'a>(
    set: &'a str,
    counters: &'a BTreeMap<String, api::Counter>,
) -> impl Iterator<Item = ((String, String), Quantity)> + 'a {
    counters.iter().map(move |(name, counter)| ((set.to_owned(), name.clone()), capacity::parse(&counter.value)))
}

// === impl Slice ===

impl Slice {
    fn new(source: &Arc<ResourceSlice>) -> Self {
        let (spec, (_, (pool, _))) = (&source.spec, position(source));
        let reach = (spec.per_device_node_selection != Some(true))
            .then(|| Reach::new(spec.node_name.as_deref(), spec.node_selector.as_ref(), spec.all_nodes));
        let parse = |device: &api::Device| {
            let own_reach = || Reach::new(device.node_name.as_deref(), device.node_selector.as_ref(), device.all_nodes);
            let consumed = device.consumes_counters.iter().flatten();
            Device {
                id: DeviceId { pool: pool.clone(), name: device.name.clone() },
                spec: device.clone(),
                reach: reach.clone().unwrap_or_else(own_reach),
                counters: consumed.flat_map(|it| counters_of(&it.counter_set, &it.counters)).collect(),
                selector_results: selector::Results::default(),
            }
        };
        let devices = spec.devices.iter().flatten().map(parse).collect();
        Self { source: source.clone(), pool, reach, devices }
    }

    /// A field of a feature that is disabled by default. Ignoring it would allocate devices that do not work.
    fn unsupported_field(&self) -> Option<&'static str> {
        let is_list =
            |it: &DeviceAttribute| it.bool.is_none() && it.int.is_none() && it.string.is_none() && it.version.is_none();
        let of_device = |Device { spec, .. }: &Device| {
            if spec.attributes.iter().flatten().any(|(_, attribute)| is_list(attribute)) {
                Some("list attributes")
            } else if spec.consumes_counters.iter().flatten().any(|it| it.compatibility_groups.is_some()) {
                Some("compatibilityGroups")
            } else {
                spec.node_allocatable_resources.as_ref().map(|_| "nodeAllocatableResources")
            }
        };
        let of_slice = self.source.spec.skip_node_operations.as_ref().map(|_| "skipNodeOperations");
        of_slice.or_else(|| self.devices.iter().find_map(of_device))
    }
}

// === impl Device ===

impl Device {
    pub(super) fn is_shareable(&self) -> bool {
        self.spec.allow_multiple_allocations == Some(true)
    }

    /// Looks up an attribute by its fully qualified name. The driver's own may omit their domain.
    pub(super) fn attribute(&self, name: &str) -> Option<&DeviceAttribute> {
        let attributes = self.spec.attributes.as_ref()?;
        let unqualified = || attributes.get(name.strip_prefix(&self.id.pool.driver)?.strip_prefix('/')?);
        attributes.get(name).or_else(unqualified)
    }
}

// === impl Reach ===

impl Reach {
    fn new(name: Option<&str>, selector: Option<&NodeSelector>, all_nodes: Option<bool>) -> Arc<Self> {
        Arc::new(match (name.filter(|name| !name.is_empty()), selector) {
            (Some(name), _) => Self::Node(name.to_owned()),
            (_, Some(selector)) => {
                Self::Selected(selector.clone(), selector.node_selector_terms.iter().map(node_term).collect())
            }
            _ if all_nodes == Some(true) => Self::AllNodes,
            _ => Self::Unknown,
        })
    }

    fn includes(&self, node: &NodeInfo) -> bool {
        match self {
            Self::Node(name) => name == node.name(),
            Self::Selected(_, terms) => terms.iter().any(|term| term.matches(node.name(), node.labels())),
            Self::AllNodes => true,
            Self::Unknown => false,
        }
    }
}
