//! The allocator. The expected results follow `k8s.io/dynamic-resource-allocation/structured`.

use serde_json::{Value, json};

use super::testing::{DRIVER, cel, claim, local, parse, request, with};
use super::*;
use crate::testing::node;

const NO_FIT: &str = "cannot allocate all claims";

fn with_slices(specs: impl IntoIterator<Item = Value>) -> Devices {
    let mut devices = Devices::default();
    devices.add_class("c", cel(&format!("device.driver == '{DRIVER}'")));
    specs.into_iter().enumerate().for_each(|(at, spec)| devices.add_slice(&format!("s{at}"), spec));
    devices
}

fn numbered(count: usize) -> Devices {
    let device = |at| json!({"name": format!("d{at}"), "attributes": {"id": {"int": at}, "numa": {"int": at % 2}}});
    with_slices([local("n1", (0..count).map(device).collect())])
}

fn one(fields: Value) -> Value {
    json!({"requests": [request("r", fields)]})
}

/// Allocates one claim on the node `n1`, and records that.
fn allocate(devices: &mut Devices, spec: Value) -> Result<AllocationResult, String> {
    let claim = claim(&format!("c{}", devices.claims.len()), spec);
    let allocator = Allocator::new(devices, vec![claim.clone()])?;
    let choices = allocator.allocate(&NodeInfo::new(node("n1").label("zone", "a").build()), &Budget::default());
    let choices = choices.map_err(|(Failure::NoFit(why) | Failure::Error(why))| why)?;
    let (_, allocation) = allocator.allocations(&choices, "n1").remove(0);
    devices.add_allocated(&claim, &allocation);
    Ok(allocation)
}

/// `request=device …`, or the reason for the failure.
fn chosen(devices: &mut Devices, spec: Value) -> String {
    let describe = |allocation: AllocationResult| {
        let results = allocation.devices.into_iter().filter_map(|it| it.results).flatten();
        Vec::from_iter(results.map(|it| format!("{}={}", it.request, it.device))).join(" ")
    };
    allocate(devices, spec).map_or_else(|reason| reason, describe)
}

#[test]
fn a_device_is_allocated_once_except_for_admin_access() {
    let devices = &mut numbered(3);
    assert_eq!(chosen(devices, one(json!({"adminAccess": true}))), "r=d0");
    assert_eq!(chosen(devices, one(json!({"count": 2}))), "r=d0 r=d1");
    assert_eq!(chosen(devices, one(json!({"count": 2}))), NO_FIT);
    assert_eq!(chosen(devices, one(json!({"allocationMode": "All"}))), NO_FIT);
    assert_eq!(chosen(devices, one(json!({"allocationMode": "All", "adminAccess": true}))), "r=d0 r=d1 r=d2");
    assert_eq!(chosen(devices, one(json!({}))), "r=d2");
    assert_eq!(chosen(&mut numbered(0), one(json!({"allocationMode": "All"}))), NO_FIT);
    assert_eq!(chosen(&mut numbered(0), json!({})), "");
    assert_eq!(
        chosen(&mut numbered(40), one(json!({"count": 33}))),
        "claim default/c0, request r: adding 33 devices exceeds the claim limit of 32"
    );
    assert_eq!(chosen(devices, one(json!({"deviceClassName": "x"}))), "request r: device class x does not exist");
}

#[test]
fn the_search_backtracks_over_requests_constraints_and_subrequests() {
    let id = |id: u8| cel(&format!("device.attributes['{DRIVER}'].id == {id}"));
    let requests = json!([request("a", json!({})), request("b", id(0))]);
    assert_eq!(chosen(&mut numbered(2), json!({"requests": requests})), "a=d1 b=d0");
    let constrained = |kind: &str, count: u8| {
        with(one(json!({"count": count})), json!({"constraints": [{kind: format!("{DRIVER}/numa")}]}))
    };
    assert_eq!(chosen(&mut numbered(4), constrained("matchAttribute", 2)), "r=d0 r=d2");
    assert_eq!(chosen(&mut numbered(4), constrained("distinctAttribute", 2)), "r=d0 r=d1");
    assert_eq!(chosen(&mut numbered(4), constrained("distinctAttribute", 3)), NO_FIT);
    let sub = |name: &str, count: u8| json!({"name": name, "deviceClassName": "c", "count": count});
    let requests = json!([{"name": "a", "firstAvailable": [sub("two", 2), sub("one", 1)]}, request("b", json!({}))]);
    assert_eq!(chosen(&mut numbered(3), json!({"requests": requests})), "a/two=d0 a/two=d1 b=d2");
    assert_eq!(chosen(&mut numbered(2), json!({"requests": requests})), "a/one=d0 b=d1");
}

#[test]
fn a_hopeless_search_is_cut_short() {
    assert_eq!(chosen(&mut numbered(31), one(json!({"count": 32}))), NO_FIT);
    let requests = json!([request("a", json!({"count": 16})), request("b", cel("false"))]);
    assert_eq!(chosen(&mut numbered(32), json!({"requests": requests})), NO_FIT);
    let sizes =
        json!([{"name": "x", "deviceClassName": "c", "count": 32}, {"name": "y", "deviceClassName": "c", "count": 16}]);
    let requests = json!([{"name": "a", "firstAvailable": sizes}, {"name": "b", "firstAvailable": sizes}]);
    assert_eq!(chosen(&mut numbered(64), json!({"requests": requests})).matches("/y=").count(), 32);
    let requests = Vec::from_iter((0..21).map(|at| request(&format!("r{at}"), json!({}))));
    assert_eq!(chosen(&mut numbered(20), json!({"requests": requests})), "timed out trying to allocate devices");
}

#[test]
fn selectors_see_attributes_and_capacities_by_domain() {
    let attributes = json!({"model": {"string": "a"}, "other.io/v": {"version": "1.2.3"}});
    let slice = local("n1", json!([{"name": "d", "attributes": attributes, "capacity": {"memory": {"value": "2Gi"}}}]));
    let select = |expression: &str| chosen(&mut with_slices([slice.clone()]), one(cel(expression)));
    for expression in [
        "device.attributes['d.example.com'].model == 'a' && !device.allowMultipleAllocations",
        "device.attributes['other.io'].v.isGreaterThan(semver('1.0.0'))",
        "device.capacity['d.example.com'].memory.compareTo(quantity('1Gi')) > 0",
        "!has(device.attributes['unknown.io'].x) && !('unknown.io' in device.attributes)",
    ] {
        assert_eq!(select(expression), "r=d", "{expression}");
    }
    assert_eq!(select("false"), NO_FIT);
    let error = select("device.attributes['unknown.io'].x");
    let expected =
        "claim default/c0: selector #0 on device d.example.com/n1/d: CEL runtime error: no such key: x. consider";
    assert!(error.starts_with(expected), "{error}");
}

#[test]
fn only_the_newest_complete_and_valid_generation_of_a_pool_is_used() {
    let slice = |device: &str, generation: u8, count: u8| {
        let pool = json!({"name": "p", "generation": generation, "resourceSliceCount": count});
        with(local("n1", json!([{"name": device}])), json!({"pool": pool}))
    };
    let first = |slices: Vec<Value>, mode: &str| chosen(&mut with_slices(slices), one(json!({"allocationMode": mode})));
    assert_eq!(first(vec![slice("old", 1, 1), slice("new", 2, 1)], "All"), "r=new");
    assert_eq!(first(vec![slice("old", 1, 1), slice("new", 2, 2)], "ExactCount"), NO_FIT);
    assert_eq!(
        first(vec![slice("a", 1, 2)], "All"),
        "claim default/c0, request r: asks for all devices, but resource pool d.example.com/p is currently being updated"
    );
    assert_eq!(
        first(vec![slice("a", 1, 2), slice("a", 1, 2)], "ExactCount"),
        "invalid resource pools were encountered (d.example.com/p: duplicate device name a)"
    );
    let listed = local("n1", json!([{"name": "a", "attributes": {"x": {"ints": [1]}}}]));
    assert!(first(vec![listed], "ExactCount").ends_with("list attributes are not supported)"));
}

#[test]
fn an_allocation_selects_the_nodes_that_reach_its_devices() {
    let zone = |zone: &str| json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "zone", "operator": "In", "values": [zone]}]}]});
    let n1 =
        json!({"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}]});
    let listed = json!([{"name": "a", "nodeName": "n2"}, {"name": "b", "nodeSelector": zone("b")},
        {"name": "c", "allNodes": true}, {"name": "d", "nodeSelector": zone("a")}, {"name": "e", "nodeName": "n1"},
        {"name": "f", "allNodes": true, "bindsToNode": true}]);
    let devices =
        &mut with_slices([with(local("p", listed), json!({"nodeName": null, "perDeviceNodeSelection": true}))]);
    for expected in [Value::Null, zone("a"), n1.clone(), n1] {
        assert_eq!(json!(allocate(devices, one(json!({}))).unwrap().node_selector), expected);
    }
    assert_eq!(chosen(devices, one(json!({}))), NO_FIT);
}

#[test]
fn the_configuration_is_that_of_the_chosen_requests() {
    let opaque = |name: &str| json!({"driver": DRIVER, "parameters": {"name": name}});
    let devices = &mut numbered(2);
    devices.add_class("configured", json!({"config": [{"opaque": opaque("class")}]}));
    let subrequests =
        json!([{"name": "x", "deviceClassName": "c", "count": 9}, {"name": "y", "deviceClassName": "configured"}]);
    let config = json!([{"requests": ["a/x"], "opaque": opaque("x")}, {"requests": ["a/y"], "opaque": opaque("y")},
        {"requests": ["a", "b"], "opaque": opaque("all")}]);
    let requests = json!([{"name": "a", "firstAvailable": subrequests}, request("b", json!({}))]);
    let allocation = allocate(devices, json!({"requests": requests, "config": config})).unwrap();
    let expected = json!([{"source": "FromClass", "requests": ["a/y"], "opaque": opaque("class")},
        {"source": "FromClaim", "requests": ["a/y"], "opaque": opaque("y")}, {"source": "FromClaim", "opaque": opaque("all")}]);
    assert_eq!(json!(allocation.devices.unwrap().config), expected);
}

#[test]
fn taints_of_slices_and_rules_must_be_tolerated() {
    let taint = |effect: &str| json!({"key": "k", "value": "v", "effect": effect});
    let listed = json!([{"name": "a", "taints": [taint("NoSchedule")]}, {"name": "b"}, {"name": "c", "taints": [taint("None")]}]);
    let devices = &mut with_slices([local("n1", listed)]);
    for (name, selector) in [("b", json!({"driver": DRIVER, "device": "b"})), ("nothing", Value::Null)] {
        let rule =
            json!({"metadata": {"name": name}, "spec": {"deviceSelector": selector, "taint": taint("NoExecute")}});
        devices.apply(&DeviceEvent::TaintRule(Change::Added(parse(rule))));
    }
    assert_eq!(chosen(devices, one(json!({}))), "r=c");
    assert_eq!(chosen(devices, one(json!({"tolerations": [{"key": "k", "value": "other"}]}))), NO_FIT);
    assert_eq!(chosen(devices, one(json!({"tolerations": [{"operator": "Exists", "effect": "NoExecute"}]}))), "r=b");
    assert_eq!(chosen(devices, one(json!({"tolerations": [{"key": "k", "value": "v"}]}))), "r=a");
}

#[test]
fn partitions_share_the_counters_of_their_pool() {
    let memory = |amount: &str| json!({"memory": {"value": amount}});
    let part = |name: &str, amount| json!({"name": name, "consumesCounters": [{"counterSet": "gpu", "counters": memory(amount)}]});
    let pool = json!({"name": "n1", "generation": 1, "resourceSliceCount": 2});
    let slices = [
        with(
            local("n1", json!([part("whole", "8Gi"), part("half-0", "4Gi"), part("half-1", "4Gi")])),
            json!({"pool": pool}),
        ),
        with(
            local("n1", json!([])),
            json!({"pool": pool, "sharedCounters": [{"name": "gpu", "counters": memory("8Gi")}]}),
        ),
    ];
    assert_eq!(chosen(&mut with_slices(slices.clone()), one(json!({"count": 2}))), "r=half-0 r=half-1");
    let devices = &mut with_slices(slices);
    assert_eq!(chosen(devices, one(json!({}))), "r=whole");
    assert_eq!(chosen(devices, one(json!({}))), NO_FIT);
}

#[test]
fn a_shared_device_is_consumed_in_the_steps_of_its_policy() {
    let policy = json!({"default": "1Gi", "validRange": {"min": "1Gi", "step": "2Gi", "max": "5Gi"}});
    let capacity = json!({"memory": {"value": "8Gi", "requestPolicy": policy}});
    let devices =
        &mut with_slices([local("n1", json!([{"name": "d", "allowMultipleAllocations": true, "capacity": capacity}]))]);
    let mut consume = |requests: Value| {
        let allocation = allocate(devices, one(json!({"capacity": {"requests": requests}}))).ok()?;
        let result = allocation.devices?.results?.remove(0);
        result.share_id.and(result.consumed_capacity?.remove("memory")).map(|amount| amount.0)
    };
    assert_eq!(consume(json!({"memory": "6Gi"})), None);
    assert_eq!(consume(json!({"other": "1"})), None);
    assert_eq!(consume(json!({"memory": "2Gi"})).unwrap(), "3Gi");
    assert_eq!(consume(json!({"memory": "3Gi"})).unwrap(), "3Gi");
    assert_eq!(consume(json!({"memory": "2Gi"})), None);
    assert_eq!(consume(json!({"memory": "1Mi"})).unwrap(), "1Gi");
    assert_eq!(consume(json!({})).unwrap(), "1Gi");
    assert_eq!(consume(json!({})), None);
}
