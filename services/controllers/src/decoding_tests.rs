//! Components must be able to read every object that the API server accepts: an informer skips one that it cannot
//! decode.
//!
//! Objects are generated from each kind's schema, with nulls and extreme values, and normalized as the API server does.
//! Validation is left out, so this covers more than what can be stored.

use k8s_openapi::api::{
    admissionregistration, apps, autoscaling, batch, certificates, coordination, core, discovery, events, policy, rbac,
    resource, storage,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use trireme_client::TypedResource;
use trireme_kinds::Registry;
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::schema::{Schema, Shape, TypeId};

const OBJECTS_PER_KIND: u64 = 100;
/// Below this depth every value is null, which ends recursive types.
const MAX_DEPTH: usize = 12;

fn generate(schema: &Schema, ty: TypeId, depth: usize, rng: &mut StdRng) -> Value {
    if depth > 0 && (depth > MAX_DEPTH || rng.random_bool(0.15)) {
        return Value::Null;
    }
    let candidates = match schema.shape(ty) {
        Shape::Object(object) => {
            let present: Vec<_> = object.fields.iter().filter(|_| rng.random_bool(0.6)).collect();
            return present.iter().map(|field| (&*field.name, generate(schema, field.ty, depth + 1, rng))).collect();
        }
        Shape::List { of, .. } => {
            return (0..rng.random_range(0..2)).map(|_| generate(schema, *of, depth + 1, rng)).collect();
        }
        Shape::Map { of, .. } => return json!({"key": generate(schema, *of, depth + 1, rng)}),
        Shape::AnyOf(types) => return generate(schema, *types.choose(rng).unwrap(), depth + 1, rng),
        Shape::Any | Shape::Free => json!([{}, {"a": null}]),
        Shape::Bool => json!([true, false]),
        Shape::Int32 => json!([0, i32::MIN, i32::MAX]),
        Shape::Int64 => json!([0, i64::MIN, i64::MAX]),
        Shape::Double => json!([0, 1.5, 1e300]),
        Shape::String => json!(["", "a", "\u{0}\u{10ffff}"]),
        Shape::Bytes => json!(["", "YQ==", "YW\nJj"]),
        Shape::Time => json!(["0000-01-01T00:00:00Z", "0001-01-01T00:00:00Z", "2026-01-01T00:00:00.5+23:59"]),
        Shape::MicroTime => json!(["0001-01-01T00:00:00.000000Z", "9999-01-01T00:00:00.999999Z"]),
        Shape::Duration => json!(["0s", "-1.5h"]),
        Shape::Quantity => json!([0, 1.5, "1e30", "-1Ei"]),
        Shape::IntOrString => json!([0, i32::MIN, "", "5%"]),
    };
    candidates.as_array().unwrap().choose(rng).unwrap().clone()
}

fn check<K: TypedResource>() -> Result<(), String> {
    check_each::<K>(|_| ())
}

/// Decodes generated objects, and passes each to `verify`.
fn check_each<K: TypedResource>(verify: fn(K)) -> Result<(), String> {
    let resource = K::resource();
    let kind = Registry::builtin().by_resource(&resource.group, &resource.version, &resource.plural).unwrap();
    for seed in 0..OBJECTS_PER_KIND {
        let input = generate(&kind.schema, kind.ty, 0, &mut StdRng::seed_from_u64(seed));
        let (mut stored, _) = kind.decode(input, Strictness::Ignore).unwrap();
        kind.default(&mut stored);
        let body = stored.to_string();
        let decoded = trireme_client::decode::<K>(&resource.kind, body.as_bytes());
        verify(decoded.map_err(|error| format!("seed {seed}: {error}\n{body}"))?);
    }
    Ok(())
}

/// An informer compresses an object's JSON.
#[test]
fn the_kinds_that_are_compressed_lose_nothing() {
    fn round_trip<K: TypedResource + std::fmt::Debug>(object: K) {
        let copy: K = trireme_client::decode("copy", &serde_json::to_vec(&object).unwrap()).unwrap();
        assert_eq!(format!("{copy:?}"), format!("{object:?}"));
    }
    check_each::<crate::slim::Pod>(round_trip).unwrap();
    check_each::<core::v1::Endpoints>(round_trip).unwrap();
    check_each::<discovery::v1::EndpointSlice>(round_trip).unwrap();
}

#[test]
fn every_kind_that_a_component_caches_can_be_decoded() {
    let results = [
        check::<crate::slim::Pod>(),
        check::<admissionregistration::v1::ValidatingAdmissionPolicy>(),
        check::<apps::v1::ControllerRevision>(),
        check::<apps::v1::DaemonSet>(),
        check::<apps::v1::Deployment>(),
        check::<apps::v1::ReplicaSet>(),
        check::<apps::v1::StatefulSet>(),
        check::<autoscaling::v2::HorizontalPodAutoscaler>(),
        check::<batch::v1::CronJob>(),
        check::<batch::v1::Job>(),
        check::<certificates::v1::CertificateSigningRequest>(),
        check::<coordination::v1::Lease>(),
        check::<core::v1::ConfigMap>(),
        check::<core::v1::Endpoints>(),
        check::<core::v1::Event>(),
        check::<core::v1::Namespace>(),
        check::<core::v1::Node>(),
        check::<core::v1::PersistentVolume>(),
        check::<core::v1::PersistentVolumeClaim>(),
        check::<core::v1::Pod>(),
        check::<core::v1::ReplicationController>(),
        check::<core::v1::ResourceQuota>(),
        check::<core::v1::Secret>(),
        check::<core::v1::Service>(),
        check::<core::v1::ServiceAccount>(),
        check::<discovery::v1::EndpointSlice>(),
        check::<events::v1::Event>(),
        check::<policy::v1::PodDisruptionBudget>(),
        check::<rbac::v1::ClusterRole>(),
        check::<resource::v1::DeviceTaintRule>(),
        check::<resource::v1::ResourceClaim>(),
        check::<resource::v1::ResourceClaimTemplate>(),
        check::<resource::v1::ResourceSlice>(),
        check::<storage::v1::CSIDriver>(),
        check::<storage::v1::CSINode>(),
        check::<storage::v1::CSIStorageCapacity>(),
        check::<storage::v1::StorageClass>(),
    ];
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
