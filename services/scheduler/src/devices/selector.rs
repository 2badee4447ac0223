//! CEL device selectors. Each expression is compiled once, and each device remembers its latest results.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use k8s_openapi::api::resource::v1::DeviceAttribute;
use parking_lot::Mutex;
use trireme_cel::{Env, Error, Key, Map, Meter, Program, Value, limit};

use super::allocator::{Budget, Failure};
use super::capacity;
use super::slice::Device;
use crate::lru::Lru;

const MAX_COMPILED: usize = 64;
const MAX_RESULTS_PER_DEVICE: usize = 16;
const MISSING_KEY_HINT: &str = ". consider using CEL optional chaining (.? followed by orValue()) or guarding the check \
                                with has() for optional fields";

static ENV: LazyLock<Env> = LazyLock::new(Env::device_selector);

/// Whether a device matches, by [`Selector::id`].
pub(super) type Results = Mutex<Lru<u64, Option<bool>, MAX_RESULTS_PER_DEVICE>>;

/// A compiled expression.
pub(super) struct Selector {
    id: u64,
    program: Result<Program, Error>,
}

impl Selector {
    pub(super) fn compile(expression: &str) -> Arc<Self> {
        static COMPILED: LazyLock<Mutex<Lru<String, Arc<Selector>, MAX_COMPILED>>> = LazyLock::new(Mutex::default);
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let compile = |expression: &String| {
            let program = ENV.compile(expression).map(|expression| expression.program());
            Arc::new(Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), program })
        };
        COMPILED.lock().get_or_insert_with(expression.to_owned(), compile).clone()
    }

    /// `origin` names the selector in errors.
    pub(super) fn matches(&self, origin: &str, device: &Device, budget: &Budget) -> Result<bool, Failure> {
        let mut results = device.selector_results.lock();
        match results.get_or_insert_with(self.id, |_| None) {
            Some(matches) => Ok(*matches),
            unknown => Ok(*unknown.insert(self.evaluate(origin, device, budget)?)),
        }
    }

    fn evaluate(&self, origin: &str, device: &Device, budget: &Budget) -> Result<bool, Failure> {
        let program = self.program.as_ref();
        let program = program.map_err(|error| Failure::Error(format!("{origin}: CEL compile error: {error}")))?;
        let max_cost = limit::CALL.min(budget.remaining());
        let mut meter = Meter::new(max_cost);
        let result = program.evaluate(&[("device", to_value(device))], &mut meter);
        let spent = budget.spend(meter.spent());
        let error = match result {
            Ok(Value::Bool(matches)) => return Ok(matches),
            Ok(other) => format!("CEL result of type {} could not be converted to bool", other.type_of().name()),
            Err(Error::Cost) if max_cost < limit::CALL => return spent.and(Err(Failure::timeout())),
            Err(error @ Error::NoSuchKey(_)) => format!("{error}{MISSING_KEY_HINT}"),
            Err(error) => error.to_string(),
        };
        let (pool, name) = (&device.id.pool, &device.id.name);
        Err(Failure::Error(format!("{origin} on device {pool}/{name}: CEL runtime error: {error}")))
    }
}

/// The variable `device`.
fn to_value(device: &Device) -> Value {
    let (driver, spec) = (device.id.pool.driver.as_str(), &device.spec);
    let attributes = spec.attributes.iter().flatten().filter_map(|(name, it)| Some((name, attribute_value(it)?)));
    let capacities = spec.capacity.iter().flatten().map(|(name, it)| (name, Value::opaque(capacity::parse(&it.value))));
    let fields = [
        ("driver", Value::string(driver)),
        ("attributes", by_domain(driver, attributes)),
        ("capacity", by_domain(driver, capacities)),
        ("allowMultipleAllocations", Value::Bool(device.is_shareable())),
    ];
    Value::Map(Map::new(fields.into_iter().map(|(name, value)| (Key::String(name.into()), value)).collect()))
}

/// A name without a domain is in the driver's. An unknown domain is empty.
fn by_domain<'a>(driver: &str, values: impl Iterator<Item = (&'a String, Value)>) -> Value {
    let mut domains: BTreeMap<Key, BTreeMap<Key, Value>> = BTreeMap::new();
    for (name, value) in values {
        let (domain, name) = name.split_once('/').unwrap_or((driver, name));
        domains.entry(Key::String(domain.into())).or_default().insert(Key::String(name.into()), value);
    }
    let domains = domains.into_iter().map(|(domain, values)| (domain, Value::Map(Map::new(values))));
    Value::Map(Map::new(domains.collect()).with_empty_default())
}

fn attribute_value(attribute: &DeviceAttribute) -> Option<Value> {
    match attribute {
        DeviceAttribute { bool: Some(value), .. } => Some(Value::Bool(*value)),
        DeviceAttribute { int: Some(value), .. } => Some(Value::Int(*value)),
        DeviceAttribute { string: Some(value), .. } => Some(Value::string(value.as_str())),
        DeviceAttribute { version: Some(text), .. } => trireme_cel::semver(text).ok(),
        _ => None,
    }
}
