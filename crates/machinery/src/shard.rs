//! Maps an object to its shard. The workers and the API server, which fences their writes, share this function.
//!
//! A shard is a range of hashes. A namespaced object hashes by its namespace, which keeps owners and dependents
//! together; a Namespace by its name; and any other cluster-scoped object by its UID. Clients select shards with a
//! [`Selector`].
//!
//! A large shard is *split* into [`PARTS_PER_SHARD`] parts by the names of its keys, and each part has a lease of its
//! own.

mod selector;

use std::fmt;
use std::str::FromStr;

use serde_json::Value;

use crate::Error;
use crate::gvk::GroupResource;
use crate::meta;

pub use selector::Selector;

/// The annotation of a shard lease that holds its key range, as a [`Range`].
pub const SELECTOR: &str = "trireme.dev/selector";

/// The annotation on the leases of a split shard and of its parts. The shard's own lease then covers only the keys that
/// are in no part.
pub const SPLIT_ANNOTATION: &str = "trireme.dev/split";

/// The annotation with the number of the part that a lease covers.
pub const PART_ANNOTATION: &str = "trireme.dev/part";

/// The number of parts of a split shard. It divides evenly among most small numbers of workers.
pub const PARTS_PER_SHARD: u32 = 48;

/// One more than the greatest hash.
const HASH_SPACE_END: u128 = 1 << 64;

/// The shard hash: 64-bit FNV-1a with a final mix, since short names alone would leave most of its range unused.
#[must_use]
pub fn hash(key: &str) -> u64 {
    mix(fnv(key))
}

/// The part that a reconciled key belongs to if its shard is split. `None` for a key without a namespace.
#[must_use]
pub fn part(namespace: &str, name: &str) -> Option<u32> {
    (!namespace.is_empty()).then(|| (hash(name) % u64::from(PARTS_PER_SHARD)) as u32)
}

/// FNV-1a of 64 bits.
fn fnv(key: &str) -> u64 {
    key.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

/// Murmur3's finalizer: each input bit flips half of the output bits.
fn mix(mut hash: u64) -> u64 {
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

/// An object's shard key. Empty for a cluster-scoped object without a UID, which is in no shard yet.
#[must_use]
pub fn shard_key<'a>(resource: &GroupResource, object: &'a Value) -> &'a str {
    Identity::from_object(object).shard_key(resource)
}

/// The fields that identify an object and determine its shard.
#[derive(Debug, Clone, Copy)]
pub struct Identity<'a> {
    /// The object's namespace; empty for a cluster-scoped object.
    pub namespace: &'a str,
    /// The object's name.
    pub name: &'a str,
    /// The object's UID.
    pub uid: &'a str,
}

impl<'a> Identity<'a> {
    /// An object's identity.
    #[must_use]
    pub fn from_object(object: &'a Value) -> Self {
        Self { namespace: meta::namespace(object), name: meta::name(object), uid: meta::uid(object) }
    }

    /// Like the free function [`shard_key`].
    #[must_use]
    pub fn shard_key(self, resource: &GroupResource) -> &'a str {
        if resource.group.is_empty() && resource.resource == "namespaces" {
            return self.name;
        }
        if self.namespace.is_empty() { self.uid } else { self.namespace }
    }
}

/// A half-open range of hashes. It is written in Kubernetes' selector syntax (KEP-5866) with a Trireme-specific
/// function: `namespaceRange('0x0000000000000000', '0x10000000000000000')`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Range {
    first: u64,
    end: u128,
}

impl Range {
    /// All keys.
    pub const EVERYTHING: Self = Self { first: 0, end: HASH_SPACE_END };
    /// No key.
    pub const NOTHING: Self = Self { first: 0, end: 0 };

    /// One of `shards` ranges of equal size. Returns `None` if `shard` is out of range.
    #[must_use]
    pub fn for_shard(shard: u32, shards: u32) -> Option<Self> {
        if shard >= shards {
            return None;
        }
        let boundary = |shard: u32| u128::from(shard) * HASH_SPACE_END / u128::from(shards);
        Some(Self { first: u64::try_from(boundary(shard)).ok()?, end: boundary(shard + 1) })
    }

    /// Whether it covers all objects, including those without a shard key.
    #[must_use]
    fn is_everything(&self) -> bool {
        *self == Self::EVERYTHING
    }

    /// Whether it contains a shard key from [`shard_key`].
    #[must_use]
    pub fn contains_key(&self, key: &str) -> bool {
        self.is_everything() || (!key.is_empty() && self.contains(hash(key)))
    }

    fn contains(&self, hash: u64) -> bool {
        hash >= self.first && u128::from(hash) < self.end
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Selector::from(*self).fmt(f)
    }
}

impl FromStr for Range {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let selector: Selector = text.parse()?;
        selector.range().ok_or_else(|| Error::Selector(format!("{text:?} does not select exactly one shard")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The published vectors of FNV-1a and of Murmur3's finalizer.
    #[test]
    fn hash_matches_published_vectors() {
        assert_eq!(hash(""), mix(0xcbf2_9ce4_8422_2325));
        assert_eq!(hash("a"), mix(0xaf63_dc4c_8601_ec8c));
        assert_eq!(hash("foobar"), mix(0x8594_4171_f739_67e8));
        assert_eq!((mix(0), mix(1)), (0, 0xb456_bcfc_34c2_cb2c));
    }

    #[test]
    fn keys_map_to_one_shard_and_spread_evenly() {
        let ranges: Vec<Range> = (0..64).map(|shard| Range::for_shard(shard, 64).unwrap()).collect();
        let mut counts = [0; 64];
        for n in 0..6400 {
            let key = format!("team-{n}");
            let matching: Vec<usize> = (0..64).filter(|shard| ranges[*shard].contains_key(&key)).collect();
            assert_eq!(matching.len(), 1, "{key}");
            counts[matching[0]] += 1;
        }
        assert!(counts.iter().all(|counts| (50..200).contains(counts)), "{counts:?}");
        assert_eq!(Range::for_shard(64, 64), None);
        assert_eq!(Range::for_shard(0, 1), Some(Range::EVERYTHING));
        assert_eq!(Range::for_shard(2, 3).unwrap().end, HASH_SPACE_END);
    }

    #[test]
    fn names_spread_over_all_parts() {
        let mut counts = [0; PARTS_PER_SHARD as usize];
        (0..100 * PARTS_PER_SHARD).for_each(|n| counts[part("default", &format!("web-{n}")).unwrap() as usize] += 1);
        assert!(counts.iter().all(|counts| (60..140).contains(counts)), "{counts:?}");
        assert_eq!(part("", "default"), None);
    }

    #[test]
    fn range_round_trips_through_text() {
        assert_eq!(Range::EVERYTHING.to_string(), "namespaceRange('0x0000000000000000', '0x10000000000000000')");
        for range in [Range::EVERYTHING, Range::for_shard(5, 64).unwrap()] {
            assert_eq!(range.to_string().parse::<Range>().unwrap(), range);
        }
        let two_shards =
            Selector::from(vec![Range::for_shard(1, 64).unwrap(), Range::for_shard(5, 64).unwrap()]).to_string();
        for invalid in ["", "namespaceRange('0x0000000000000000')", &two_shards] {
            assert!(invalid.parse::<Range>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn the_shard_key_is_the_namespace_or_the_uid() {
        let resource = |group: &str, plural: &str| GroupResource::new(group, plural);
        let pod = json!({"metadata": {"name": "p", "namespace": "a", "uid": "u"}});
        assert_eq!(shard_key(&resource("", "pods"), &pod), "a");
        let node = json!({"metadata": {"name": "n", "uid": "u"}});
        assert_eq!(shard_key(&resource("", "nodes"), &node), "u");
        assert_eq!(shard_key(&resource("", "namespaces"), &node), "n");
        assert!(!Range::for_shard(0, 2).unwrap().contains_key("") && !Range::for_shard(1, 2).unwrap().contains_key(""));
        assert!(Range::EVERYTHING.contains_key(""));
    }
}
