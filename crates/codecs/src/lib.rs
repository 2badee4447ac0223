//! JSON encoders and decoders of the typed Kubernetes kinds, compiled once for all services.
//!
//! serde code is generic, so every crate that decodes a Pod would compile the decoders of some 150 structs again. rustc reuses
//! a dependency's instance of an `#[inline(never)]` function instead, and [`instantiate`] creates those instances here.
//!
//! The list affects build time only. Add a kind if it contains a Pod template or if several services use it.

use std::hint::black_box;

use k8s_openapi::api::{apps, batch, coordination, core, discovery, policy, storage};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Deserializer, de::SliceRead};

/// Decodes the whole input as a `T`.
///
/// # Errors
/// The input is not the JSON of a `T`.
#[inline(never)]
pub fn decode<T: DeserializeOwned>(mut input: Deserializer<SliceRead<'_>>) -> serde_json::Result<T> {
    let value = T::deserialize(&mut input)?;
    input.end()?;
    Ok(value)
}

/// Encodes a value as compact JSON.
///
/// # Errors
/// The value has no JSON representation.
#[inline(never)]
pub fn encode<T: Serialize>(value: &T) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(value)
}

/// Makes rustc emit the shared instances. It needs no caller.
#[inline(never)]
pub fn instantiate() {
    kind::<apps::v1::DaemonSet>();
    kind::<apps::v1::Deployment>();
    kind::<apps::v1::ReplicaSet>();
    kind::<apps::v1::StatefulSet>();
    kind::<batch::v1::CronJob>();
    kind::<batch::v1::Job>();
    kind::<coordination::v1::Lease>();
    kind::<core::v1::ConfigMap>();
    kind::<core::v1::Namespace>();
    kind::<core::v1::Node>();
    kind::<core::v1::PersistentVolume>();
    kind::<core::v1::PersistentVolumeClaim>();
    kind::<core::v1::Pod>();
    kind::<core::v1::ReplicationController>();
    kind::<core::v1::Secret>();
    kind::<core::v1::Service>();
    kind::<discovery::v1::EndpointSlice>();
    kind::<policy::v1::PodDisruptionBudget>();
    kind::<storage::v1::StorageClass>();
}

fn kind<T: Serialize + DeserializeOwned>() {
    black_box([decode::<T> as *const (), encode::<T> as *const ()]);
}
