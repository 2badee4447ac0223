//! JSON encoders and decoders of the typed Kubernetes kinds, compiled once for all services.
//!
//! serde code is generic, so every crate that decodes a Pod would compile the decoders of some 150 structs again. rustc
//! reuses a dependency's instance of an `#[inline(never)]` function instead, and [`instantiate`] creates those
//! instances here.
//!
//! The list affects build time only. Add a kind if it contains a Pod template or if several services use it.

use std::hint::black_box;

use k8s_openapi::api::{apps, batch, coordination, core, discovery, policy, storage};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{
    Deserializer,
    de::{SliceRead, StrRead},
};

/// Decodes the whole input as a `T`.
///
/// # Errors
/// The input is not the JSON of a `T`.
#[inline(never)]
pub fn decode_text<T: DeserializeOwned>(mut input: Deserializer<StrRead<'_>>) -> serde_json::Result<T> {
    let value = T::deserialize(&mut input)?;
    input.end()?;
    Ok(value)
}

/// Like [`decode_text`], but slower, and without shared instances.
///
/// # Errors
/// The input is not the JSON of a `T`.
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

/// Clones a value.
#[inline(never)]
pub fn clone<T: Clone>(value: &T) -> T {
    value.clone()
}

/// Makes rustc emit the shared instances. It needs no caller.
#[inline(never)]
pub fn instantiate() {
    instantiate_kind::<apps::v1::DaemonSet>();
    instantiate_kind::<apps::v1::Deployment>();
    instantiate_kind::<apps::v1::ReplicaSet>();
    instantiate_kind::<apps::v1::StatefulSet>();
    instantiate_kind::<batch::v1::CronJob>();
    instantiate_kind::<batch::v1::Job>();
    instantiate_kind::<coordination::v1::Lease>();
    instantiate_kind::<core::v1::ConfigMap>();
    instantiate_kind::<core::v1::Namespace>();
    instantiate_kind::<core::v1::Node>();
    instantiate_kind::<core::v1::PersistentVolume>();
    instantiate_kind::<core::v1::PersistentVolumeClaim>();
    instantiate_kind::<core::v1::Pod>();
    instantiate_kind::<core::v1::ReplicationController>();
    instantiate_kind::<core::v1::Secret>();
    instantiate_kind::<core::v1::Service>();
    instantiate_kind::<discovery::v1::EndpointSlice>();
    instantiate_kind::<policy::v1::PodDisruptionBudget>();
    instantiate_kind::<storage::v1::CSIDriver>();
    instantiate_kind::<storage::v1::CSINode>();
    instantiate_kind::<storage::v1::StorageClass>();
    instantiate_kind::<storage::v1::VolumeAttachment>();
}

fn instantiate_kind<T: Clone + Serialize + DeserializeOwned>() {
    black_box([decode_text::<T> as *const (), encode::<T> as *const (), clone::<T> as *const ()]);
}
