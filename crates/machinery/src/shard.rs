//! Maps an object to its shard. The workers and the API server, which fences their writes, share this function.
//!
//! A shard is a range of hashes. A namespaced object hashes by its namespace, which keeps owners and dependents together; a
//! Namespace by its name; and any other cluster-scoped object by its UID. Clients select shards with a [`Selector`].
//!
//! A large shard is *split* into [`PARTS`] parts by the names of its keys, and each part has a lease of its own.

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
pub const SPLIT: &str = "trireme.dev/split";

/// The annotation with the number of the part that a lease covers.
pub const PART: &str = "trireme.dev/part";

/// The number of parts of a split shard. It divides evenly among most small numbers of workers.
pub const PARTS: u32 = 48;

/// One more than the greatest hash.
const END: u128 = 1 << 64;

/// The shard hash: 64-bit FNV-1a with a final mix, since short names alone would leave most of its range unused.
#[must_use]
pub fn hash(key: &str) -> u64 {
    mix(fnv(key))
}

/// The part that a reconciled key is in if its shard is split. A key without a namespace is in none.
#[must_use]
pub fn part(namespace: &str, name: &str) -> Option<u32> {
    (!namespace.is_empty()).then(|| (hash(name) % u64::from(PARTS)) as u32)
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
pub fn place<'a>(resource: &GroupResource, object: &'a Value) -> &'a str {
    Identity::of(object).place(resource)
}

/// The fields that identify an object and determine its shard.
#[derive(Debug, Clone, Copy)]
pub struct Identity<'a> {
    /// Its namespace; empty for a cluster-scoped object.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Its uid.
    pub uid: &'a str,
}

impl<'a> Identity<'a> {
    /// An object's identity.
    #[must_use]
    pub fn of(object: &'a Value) -> Self {
        Self { namespace: meta::namespace(object), name: meta::name(object), uid: meta::uid(object) }
    }

    /// As [`place`].
    #[must_use]
    pub fn place(self, resource: &GroupResource) -> &'a str {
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
    pub const EVERYTHING: Self = Self { first: 0, end: END };
    /// No key.
    pub const NOTHING: Self = Self { first: 0, end: 0 };

    /// One of `shards` ranges of equal size. Returns `None` if `shard` is out of range.
    #[must_use]
    pub fn of(shard: u32, shards: u32) -> Option<Self> {
        if shard >= shards {
            return None;
        }
        let at = |shard: u32| u128::from(shard) * END / u128::from(shards);
        Some(Self { first: u64::try_from(at(shard)).ok()?, end: at(shard + 1) })
    }

    /// Whether it covers all objects, including those without a shard key.
    #[must_use]
    fn is_everything(&self) -> bool {
        *self == Self::EVERYTHING
    }

    /// Whether it contains a shard key from [`place`].
    #[must_use]
    pub fn holds(&self, place: &str) -> bool {
        self.is_everything() || (!place.is_empty() && self.contains(hash(place)))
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
        selector.range().ok_or_else(|| Error::Selector(format!("{text:?} is no selector of one shard")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The published vectors of FNV-1a and of Murmur3's finalizer.
    #[test]
    fn the_hash_is_the_known_one() {
        assert_eq!(hash(""), mix(0xcbf2_9ce4_8422_2325));
        assert_eq!(hash("a"), mix(0xaf63_dc4c_8601_ec8c));
        assert_eq!(hash("foobar"), mix(0x8594_4171_f739_67e8));
        assert_eq!((mix(0), mix(1)), (0, 0xb456_bcfc_34c2_cb2c));
    }

    #[test]
    fn every_key_is_in_exactly_one_shard_and_names_spread() {
        let ranges: Vec<Range> = (0..64).map(|shard| Range::of(shard, 64).unwrap()).collect();
        let mut keys = [0; 64];
        for n in 0..6400 {
            let place = format!("team-{n}");
            let holders: Vec<usize> = (0..64).filter(|shard| ranges[*shard].holds(&place)).collect();
            assert_eq!(holders.len(), 1, "{place}");
            keys[holders[0]] += 1;
        }
        assert!(keys.iter().all(|keys| (50..200).contains(keys)), "{keys:?}");
        assert_eq!(Range::of(64, 64), None);
        assert_eq!(Range::of(0, 1), Some(Range::EVERYTHING));
        assert_eq!(Range::of(2, 3).unwrap().end, END);
    }

    #[test]
    fn the_names_of_one_namespace_spread_over_all_parts() {
        let mut keys = [0; PARTS as usize];
        (0..100 * PARTS).for_each(|n| keys[part("default", &format!("web-{n}")).unwrap() as usize] += 1);
        assert!(keys.iter().all(|keys| (60..140).contains(keys)), "{keys:?}");
        assert_eq!(part("", "default"), None);
    }

    #[test]
    fn a_selector_reads_as_it_is_written() {
        assert_eq!(Range::EVERYTHING.to_string(), "namespaceRange('0x0000000000000000', '0x10000000000000000')");
        for range in [Range::EVERYTHING, Range::of(5, 64).unwrap()] {
            assert_eq!(range.to_string().parse::<Range>().unwrap(), range);
        }
        let two = Selector::from(vec![Range::of(1, 64).unwrap(), Range::of(5, 64).unwrap()]).to_string();
        for broken in ["", "namespaceRange('0x0000000000000000')", &two] {
            assert!(broken.parse::<Range>().is_err(), "{broken}");
        }
    }

    #[test]
    fn the_shard_key_is_the_namespace_or_the_uid() {
        let resource = |group: &str, plural: &str| GroupResource::new(group, plural);
        let pod = json!({"metadata": {"name": "p", "namespace": "a", "uid": "u"}});
        assert_eq!(place(&resource("", "pods"), &pod), "a");
        let node = json!({"metadata": {"name": "n", "uid": "u"}});
        assert_eq!(place(&resource("", "nodes"), &node), "u");
        assert_eq!(place(&resource("", "namespaces"), &node), "n");
        assert!(!Range::of(0, 2).unwrap().holds("") && !Range::of(1, 2).unwrap().holds(""));
        assert!(Range::EVERYTHING.holds(""));
    }
}
