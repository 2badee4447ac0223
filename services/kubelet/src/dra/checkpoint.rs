//! Which Pods use which claims, and the devices that the drivers have prepared for them. Without I/O.

use super::references::Requests;
use crate::error::{Error, Result};
use crate::model::view;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::ResourceClaim;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// By UID.
    claims: BTreeMap<String, Claim>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(super) uid: String,
    /// The names of the Pods that use it, by UID.
    pub(super) pods: BTreeMap<String, String>,
    /// Its allocated devices, as `DRIVER/POOL/DEVICE`.
    allocation: BTreeSet<String>,
    /// The drivers of its allocation, each with its devices once it has prepared them.
    pub(crate) drivers: BTreeMap<String, Option<Vec<Device>>>,
    /// The drivers that have prepared it since the kubelet started. Earlier work may have been lost in a reboot.
    #[serde(skip)]
    prepared_by: BTreeSet<String>,
    #[serde(skip)]
    is_unpreparing: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Device {
    pub(crate) pool: String,
    pub(crate) name: String,
    pub(crate) share_id: Option<String>,
    pub(crate) cdi_ids: Vec<String>,
    /// If empty, the device belongs to every request of the claim.
    pub(super) requests: Vec<String>,
}

impl Claim {
    /// Fails unless the claim is allocated, and reserved for the Pod.
    pub(super) fn for_pod(pod: &Pod, claim: &ResourceClaim, is_generated: bool) -> Result<Self> {
        let (pod_namespace, pod_name, pod_uid) = (view::namespace(pod), view::name(pod), view::uid(pod));
        let [name, uid] = [&claim.metadata.name, &claim.metadata.uid].map(|text| text.clone().unwrap_or_default());
        let mut owners = claim.metadata.owner_references.iter().flatten();
        if is_generated && !owners.any(|owner| owner.controller == Some(true) && owner.uid == pod_uid) {
            return Err(Error::Pod(format!(
                "ResourceClaim {pod_namespace}/{name} was not created for Pod {pod_namespace}/{pod_name} (Pod is not owner)"
            )));
        }
        let status = claim.status.as_ref();
        let is_reserved = status.iter().flat_map(|it| it.reserved_for.iter().flatten()).any(|it| it.uid == pod_uid);
        let Some(allocation) = status.and_then(|status| status.allocation.as_ref()).filter(|_| is_reserved) else {
            let message = format!("pod {pod_name} ({pod_uid}) is not allowed to use ResourceClaim {name} ({uid})");
            return Err(Error::Pod(message));
        };
        let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
        Ok(Self {
            namespace: pod_namespace.to_owned(),
            name,
            uid,
            pods: [(pod_uid.to_owned(), pod_name.to_owned())].into(),
            allocation: results.clone().map(|it| format!("{}/{}/{}", it.driver, it.pool, it.device)).collect(),
            drivers: results.map(|result| (result.driver.clone(), None)).collect(),
            ..Self::default()
        })
    }

    pub(crate) fn cdi_ids(&self) -> impl Iterator<Item = &String> {
        self.drivers.values().flatten().flatten().flat_map(|device| &device.cdi_ids)
    }
}

impl Checkpoint {
    pub(super) fn claims(&self) -> impl Iterator<Item = &Claim> {
        self.claims.values()
    }

    pub(super) fn of_pod<'a>(&'a self, uid: &'a str) -> impl Iterator<Item = &'a Claim> {
        self.claims().filter(move |claim| claim.pods.contains_key(uid))
    }

    /// Records all of a Pod's claims, or none. Returns them with only the drivers that have yet to prepare them.
    pub(super) fn acquire(&mut self, claims: Vec<Claim>) -> Result<Vec<Claim>> {
        for new in &claims {
            let Some(old) = self.claims().find(|old| old.namespace == new.namespace && old.name == new.name) else {
                continue;
            };
            if old.uid != new.uid {
                return Err(Error::Pod(format!(
                    "old ResourceClaim with same name {} and different UID {} still exists (previous pod force-deleted?!)",
                    old.name, old.uid
                )));
            }
            // A force-deleted Pod loses its allocation while its containers still run.
            if old.allocation != new.allocation {
                return Err(Error::Pod(format!(
                    "ResourceClaim {} is still prepared with its previous devices",
                    old.name
                )));
            }
            if old.is_unpreparing {
                return Err(Error::Pod(format!("ResourceClaim {} is being unprepared", old.name)));
            }
        }
        // Several entries of a Pod may name the same claim.
        let claims = BTreeMap::from_iter(claims.into_iter().map(|claim| (claim.uid.clone(), claim)));
        let record = |(uid, mut new): (String, Claim)| {
            let stored = self.claims.entry(uid).or_insert_with(|| new.clone());
            stored.pods.extend(new.pods.clone());
            new.drivers.retain(|driver, _| !stored.prepared_by.contains(driver));
            new
        };
        Ok(claims.into_iter().map(record).collect())
    }

    /// Records a driver's devices, by the UID of their claim.
    pub(super) fn set_prepared(&mut self, driver: &str, devices: BTreeMap<String, Vec<Device>>) {
        for (uid, devices) in devices {
            if let Some(claim) = self.claims.get_mut(&uid) {
                claim.drivers.insert(driver.to_owned(), Some(devices));
                claim.prepared_by.insert(driver.to_owned());
            }
        }
    }

    /// Removes a Pod from the claims that it shares. Returns its other claims, which it holds until they are unprepared.
    pub(super) fn release(&mut self, pod_uid: &str) -> Vec<Claim> {
        let mut unused = Vec::new();
        for claim in self.claims.values_mut().filter(|claim| claim.pods.contains_key(pod_uid)) {
            if claim.pods.len() > 1 {
                claim.pods.remove(pod_uid);
            } else {
                claim.is_unpreparing = true;
                unused.push(claim.clone());
            }
        }
        unused
    }

    pub(super) fn remove(&mut self, unprepared: &[Claim]) {
        self.claims.retain(|uid, _| unprepared.iter().all(|claim| claim.uid != *uid));
    }

    /// The Pod's claims with only the devices of these requests. Fails if one of the claims is not prepared.
    pub(super) fn select(&self, pod_uid: &str, requests: Requests<'_>) -> Result<Vec<Claim>> {
        let select = |(name, requests): (&str, Vec<&str>)| {
            let is_prepared = |claim: &&Claim| claim.drivers.values().all(Option::is_some);
            let claim = self.of_pod(pod_uid).find(|claim| claim.name == name).filter(is_prepared).cloned();
            let mut claim = claim.ok_or_else(|| Error::Pod(format!("ResourceClaim {name} is not prepared")))?;
            let is_requested = |device: &Device| {
                let is_listed = device.requests.iter().any(|request| requests.contains(&request.as_str()));
                is_listed || device.requests.is_empty() || requests.contains(&"")
            };
            claim.drivers.values_mut().flatten().for_each(|devices| devices.retain(is_requested));
            Ok(claim)
        };
        requests.into_iter().map(select).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    /// The claim `gpu`, which is reserved for the Pods `a` and `b`.
    fn claim(pod: &str, uid: &str, is_generated: bool) -> Result<Vec<Claim>> {
        let result = json!({"driver": "d", "pool": "p", "device": "0", "request": "r"});
        let reserved = ["a", "b"].map(|pod| json!({"resource": "pods", "name": pod, "uid": pod}));
        let status = json!({"allocation": {"devices": {"results": [result]}}, "reservedFor": reserved});
        let claim = from_value(json!({"metadata": {"name": "gpu", "uid": uid}, "status": status})).unwrap();
        let pod = from_value(json!({"metadata": {"name": pod, "uid": pod}})).unwrap();
        Claim::for_pod(&pod, &claim, is_generated).map(|claim| vec![claim])
    }

    /// The number of drivers to call.
    fn acquire(checkpoint: &mut Checkpoint, pod: &str, uid: &str) -> Result<usize, String> {
        let claims = claim(pod, uid, false).and_then(|claims| checkpoint.acquire(claims));
        claims.map(|claims| claims[0].drivers.len()).map_err(|error| error.to_string())
    }

    fn prepare(checkpoint: &mut Checkpoint) {
        let device = |id: &str, requests: &[&str]| Device {
            cdi_ids: vec![id.into()],
            requests: requests.iter().map(ToString::to_string).collect(),
            ..Device::default()
        };
        let devices = vec![device("x", &["first"]), device("y", &["second"]), device("z", &[])];
        checkpoint.set_prepared("d", [("1".into(), devices)].into());
    }

    #[test]
    fn a_shared_claim_is_prepared_for_its_first_pod_and_unprepared_after_its_last() {
        let checkpoint = &mut Checkpoint::default();
        assert_eq!(acquire(checkpoint, "a", "1"), Ok(1));
        prepare(checkpoint);
        assert_eq!(acquire(checkpoint, "b", "1"), Ok(0));
        assert_eq!(checkpoint.release("a"), []);
        let unused = checkpoint.release("b");
        assert_eq!(checkpoint.release("b"), unused, "a failed call is repeated");
        assert_eq!(acquire(checkpoint, "a", "1").unwrap_err(), "ResourceClaim gpu is being unprepared");
        assert!(acquire(checkpoint, "a", "2").unwrap_err().contains("different UID 1 still exists"));
        checkpoint.remove(&unused);
        assert_eq!(acquire(checkpoint, "a", "2"), Ok(1));
    }

    #[test]
    fn a_claim_with_new_devices_waits_until_the_old_ones_are_unprepared() {
        let checkpoint = &mut Checkpoint::default();
        acquire(checkpoint, "a", "1").unwrap();
        let mut reallocated = claim("b", "1", false).unwrap();
        reallocated[0].allocation = ["d/p/1".into()].into();
        assert!(checkpoint.acquire(reallocated).unwrap_err().to_string().contains("previous devices"));
    }

    #[test]
    fn a_claim_must_be_reserved_for_the_pod_and_a_generated_one_owned_by_it() {
        assert!(claim("c", "1", false).unwrap_err().to_string().contains("is not allowed to use"));
        assert!(claim("a", "1", true).unwrap_err().to_string().contains("not owner"));
    }

    #[test]
    fn after_a_restart_containers_keep_their_devices_and_a_new_sandbox_prepares_again() {
        let mut before = Checkpoint::default();
        acquire(&mut before, "a", "1").unwrap();
        before.select("a", [("gpu", vec![""])].into()).unwrap_err();
        prepare(&mut before);
        let mut after: Checkpoint = from_value(json!(before)).unwrap();
        let ids = |request| {
            String::from_iter(after.select("a", [("gpu", vec![request])].into()).unwrap()[0].cdi_ids().cloned())
        };
        assert_eq!([ids(""), ids("second")], ["xyz", "yz"]);
        assert_eq!(acquire(&mut after, "a", "1"), Ok(1));
    }
}
