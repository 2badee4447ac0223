//! Diagnoses a Pod that waits for devices: its ResourceClaims, their classes, and the drivers' ResourceSlices.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::tree::items;

use crate::model::references::note_namesake;
use crate::model::text::{between, namespace_arg, pluralize, quoted};
use crate::model::{Component, Facts, Finding, Lookup, Object, Reason};

const CLAIM: &str = "ResourceClaim";
const TEMPLATE: &str = "ResourceClaimTemplate";
const FIELD: &str = "spec.resourceClaims";
/// How many of the claims that hold the devices are named.
const MAX_HOLDERS: usize = 3;

/// The names of the Pod's ResourceClaims, as far as they are known.
pub(crate) fn claim_names(pod: &Object) -> impl Iterator<Item = &str> {
    let entries = pod.list("/spec/resourceClaims").iter().chain(pod.list("/status/resourceClaimStatuses"));
    let extended = pod.at("/status/extendedResourceClaimStatus");
    entries.chain([extended]).filter_map(|entry| entry["resourceClaimName"].as_str())
}

fn claims<'a>(facts: &'a Facts, pod: &'a Object) -> impl Iterator<Item = &'a Object> {
    claim_names(pod).filter_map(|name| facts.look_up(CLAIM, pod.namespace(), name).found())
}

/// The requests of an unallocated claim, each as the list of its alternatives.
fn open_requests(claim: &Object) -> impl Iterator<Item = &[Value]> {
    let requests = claim.list("/spec/devices/requests").iter().filter(|_| claim.at("/status/allocation").is_null());
    requests.map(|it| it["firstAvailable"].as_array().map_or(std::slice::from_ref(&it["exactly"]), Vec::as_slice))
}

fn class_names(claim: &Object) -> impl Iterator<Item = &str> {
    open_requests(claim).flatten().filter_map(|request| request["deviceClassName"].as_str())
}

/// A fault of the Pod's claims that no scheduling attempt can overcome. The scheduler may not report it.
pub(super) fn diagnose_scheduling_blocker(facts: &Facts, pod: &Object) -> Option<Finding> {
    let of_template = |entry: &Value| {
        let template = entry["resourceClaimTemplateName"].as_str()?;
        let has_claim = pod.list("/status/resourceClaimStatuses").iter().any(|status| status["name"] == entry["name"]);
        (!has_claim).then(|| diagnose_uncreated(facts, pod, template))
    };
    let of_claim = |name: &str| match facts.look_up(CLAIM, pod.namespace(), name) {
        Lookup::Missing => Some(diagnose_missing(facts, pod, CLAIM, name)),
        Lookup::Found(claim) => diagnose_claim(facts, pod, claim),
        Lookup::Unknown => None,
    };
    let found = pod.list("/spec/resourceClaims").iter().find_map(of_template);
    found.or_else(|| claim_names(pod).find_map(of_claim)).map(|finding| finding.since(pod.creation_timestamp()))
}

fn diagnose_missing(facts: &Facts, pod: &Object, kind: &str, name: &str) -> Finding {
    let sentence = format!("{pod} names the {kind} {name}, which does not exist.");
    let finding =
        note_namesake(facts, Finding::new(Component::Client, &*format!("{kind}NotFound"), sentence), kind, name);
    finding.field(pod, FIELD, name).next(format!("create the {kind}, in the Pod's namespace"))
}

fn diagnose_uncreated(facts: &Facts, pod: &Object, template: &str) -> Finding {
    if facts.is_missing(TEMPLATE, pod.namespace(), template) {
        return diagnose_missing(facts, pod, TEMPLATE, template);
    }
    let sentence = format!("{pod} is waiting for its claim from the {TEMPLATE} {template}");
    match facts.latest_event(pod, &["FailedResourceClaimCreation"]) {
        Some(event) => {
            let component =
                if event.note().contains("forbidden") { Component::Admission } else { Component::Controllers };
            Finding::new(component, event.text("/reason"), format!("{sentence}: {}", event.note())).event(event)
        }
        None => Finding::new(Component::Controllers, Reason::ResourceClaimPending, format!("{sentence}."))
            .field(pod, "status.resourceClaimStatuses", "the claim is not listed")
            .next("check that the controllers are running"),
    }
}

fn diagnose_claim(facts: &Facts, pod: &Object, claim: &Object) -> Option<Finding> {
    if claim.deletion_timestamp().is_some() {
        let finding = Finding::new(
            Component::Client,
            Reason::ResourceClaimDeleted,
            format!("{pod} names {claim}, which is being deleted."),
        );
        return Some(finding.field(pod, FIELD, claim.name()).next("create the claim again once it is gone"));
    }
    if let Some(class) = class_names(claim).find(|class| facts.is_missing("DeviceClass", "", class)) {
        let sentence = format!("{claim} of {pod} names the DeviceClass {class}, which does not exist.");
        let finding = Finding::new(Component::Client, Reason::DeviceClassNotFound, sentence);
        let next = "install the driver and its class, or recreate the claim with one of: kubectl get deviceclasses";
        return Some(finding.field(claim, "spec.devices.requests", class).next(next));
    }
    let is_reserved = claim.list("/status/reservedFor").iter().any(|consumer| consumer["uid"] == pod.uid());
    let results = claim.list("/status/allocation/devices/results").iter().filter(|_| is_reserved);
    let (device, condition) = results.into_iter().find_map(|device| Some((device, unmet_condition(claim, device)?)))?;
    let [driver, _, name] = device_id(device);
    let sentence = format!("{pod} is waiting for the driver {driver} to report {condition} for the device {name}.");
    let finding = Finding::new(Component::Node, Reason::BindingConditionsPending, sentence);
    Some(finding.field(claim, "status.devices", format!("{condition} is not True")).next("check the driver's log"))
}

fn unmet_condition<'a>(claim: &Object, device: &'a Value) -> Option<&'a str> {
    let statuses = claim.list("/status/devices").iter().filter(|status| device_id(status) == device_id(device));
    let met = Vec::from_iter(statuses.flat_map(|it| items(&it["conditions"])).filter(|it| it["status"] == "True"));
    items(&device["bindingConditions"]).find(|name| !met.iter().any(|it| it["type"] == **name))?.as_str()
}

fn device_id(result: &Value) -> [&str; 3] {
    ["driver", "pool", "device"].map(|field| result[field].as_str().unwrap_or_default())
}

/// A selector has failed, according to the scheduler's message.
pub(super) fn diagnose_selector(pod: &Object, message: &str) -> Option<Finding> {
    let error = message.rsplit("filter plugin: ").next()?;
    if !error.contains("CEL runtime error") && !error.contains("CEL compile error") {
        return None;
    }
    let sentence = format!("{pod} cannot be scheduled because a device selector fails: {error}");
    Some(Finding::new(Component::Client, Reason::DeviceSelectorError, sentence).next(
        match between(error, "class ", ":") {
            Some(class) if error.starts_with("class ") => format!("kubectl edit deviceclass {}", quoted(class)),
            _ => {
                "recreate the claim or its template with a selector that works for every device of the class".to_owned()
            }
        },
    ))
}

/// Explains why the scheduler cannot allocate the Pod's claims. `None` if the slices cannot be read.
pub(super) fn diagnose_shortage(facts: &Facts, pod: &Object) -> Option<Finding> {
    facts.has_all("ResourceSlice", "").then_some(())?;
    // The drivers that can satisfy each request; empty if any might.
    let drivers_of = |alternatives: &[Value]| {
        let class = |it: &Value| facts.look_up("DeviceClass", "", it["deviceClassName"].as_str()?).found();
        alternatives.iter().map(|it| driver_of(class(it)?)).collect::<Option<BTreeSet<_>>>().unwrap_or_default()
    };
    let mut requests = Vec::from_iter(claims(facts, pod).flat_map(open_requests).map(drivers_of));
    if requests.is_empty() {
        requests.push(BTreeSet::new());
    }
    requests.iter().find_map(|drivers| diagnose_supply(facts, pod, drivers)).or_else(|| {
        let sentence = format!(
            "{pod} cannot be scheduled: no node has enough free devices that match the selectors, constraints and \
             tolerations of its claims."
        );
        let finding = Finding::new(Component::Scheduler, Reason::InsufficientDevices, sentence);
        let claims = format!("kubectl get resourceclaims{} -o yaml", namespace_arg(pod.namespace()));
        Some(finding.next(format!("compare `{claims}` with `kubectl get resourceslices,devicetaintrules -o yaml`")))
    })
}

/// The driver that a class requires in the usual way: `device.driver == "NAME" && …`.
fn driver_of(class: &Object) -> Option<&str> {
    class.list("/spec/selectors").iter().find_map(|selector| {
        let expression = selector["cel"]["expression"].as_str().filter(|it| !it.contains("||") && !it.contains('?'))?;
        let operand = expression.trim_start().strip_prefix("device.driver")?.trim_start().strip_prefix("==")?;
        operand.trim_start().strip_prefix(['"', '\''])?.split(['"', '\'']).next()
    })
}

/// These drivers have published no device, or all of their devices are allocated.
fn diagnose_supply(facts: &Facts, pod: &Object, drivers: &BTreeSet<&str>) -> Option<Finding> {
    let slices =
        facts.all("ResourceSlice").filter(|it| drivers.is_empty() || drivers.contains(it.text("/spec/driver")));
    let mut free = BTreeSet::new();
    for slice in slices {
        let names = slice.list("/spec/devices").iter().filter_map(|device| device["name"].as_str());
        free.extend(names.map(|name| [slice.text("/spec/driver"), slice.text("/spec/pool/name"), name]));
    }
    let names = Vec::from_iter(drivers.iter().copied()).join(" or ");
    let of_drivers = if drivers.is_empty() { String::new() } else { format!(" of the driver {names}") };
    if free.is_empty() {
        let sentence = format!("{pod} is waiting for a device, but no ResourceSlice lists any{of_drivers}.");
        let next = "check that the driver's Pods run on the nodes with the devices: kubectl get resourceslices";
        return Some(Finding::new(Component::Node, Reason::NoResourceSlices, sentence).next(next));
    }
    facts.has_all(CLAIM, "").then_some(())?;
    let (count, mut holders) = (free.len(), Vec::new());
    for claim in facts.all(CLAIM) {
        let results = claim.list("/status/allocation/devices/results").iter();
        let exclusive = results.filter(|result| result["adminAccess"] != true && result["shareID"].is_null());
        if exclusive.filter(|result| free.remove(&device_id(result))).count() > 0 {
            holders.push(claim);
        }
    }
    let sentence =
        format!("{pod} is waiting for a device: all are allocated ({}{of_drivers}).", pluralize(count, "device"));
    let finding = holders.into_iter().take(MAX_HOLDERS).fold(
        Finding::new(Component::Scheduler, Reason::DevicesInUse, sentence),
        |finding, claim| {
            let users = Vec::from_iter(claim.list("/status/reservedFor").iter().filter_map(|it| it["name"].as_str()));
            finding.field(claim, "status", format!("allocated, and reserved for [{}]", users.join(", ")))
        },
    );
    free.is_empty().then(|| finding.next("add devices, or delete a Pod that has one: kubectl get resourceclaims -A"))
}

/// Explains the kubelet's Event `FailedPrepareDynamicResources`.
pub(super) fn diagnose_unprepared(pod: &Object, event: &Object) -> Finding {
    let (note, node) = (event.note(), pod.text("/spec/nodeName"));
    let (component, cause, next) = match between(note, "DRA driver ", " is not registered") {
        Some(driver) => (
            Component::Node,
            format!("the device driver {driver} is not registered on {node}"),
            format!(
                "check that the driver's Pod runs there: kubectl get pods -A --field-selector spec.nodeName={}",
                quoted(node)
            ),
        ),
        None if note.contains("NodePrepareResources") => (
            Component::Node,
            format!("a device driver fails to prepare its devices: {note}"),
            format!("check the log of the driver's Pod on {node}"),
        ),
        None => (
            Component::Kubelet,
            format!("its devices cannot be prepared: {note}"),
            format!("kubectl describe resourceclaims{}", namespace_arg(pod.namespace())),
        ),
    };
    Finding::new(component, event.text("/reason"), format!("{pod} cannot start because {cause}"))
        .event(event)
        .next(next)
}
