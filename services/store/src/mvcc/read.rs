//! Ranges over the state.
use std::cmp::Reverse;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use trireme_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use trireme_proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use trireme_proto::mvccpb::KeyValue;

use super::{State, Version};
use crate::error::{Error, Result};

/// A key or key range, as specified by etcd's `key` and `range_end`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The first key.
    pub(crate) key: Bytes,
    /// The end of the range.
    pub(crate) end: End,
}

/// The end of a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum End {
    /// Only the first key itself.
    Single,
    /// Up to this key, exclusive.
    Before(Bytes),
    /// No upper bound.
    Open,
}

impl Bounds {
    /// Parses a request's `key` and `range_end`.
    pub(crate) fn new(key: Bytes, range_end: &Bytes) -> Self {
        let end = match range_end.as_ref() {
            [] => End::Single,
            [0] => End::Open,
            _ => End::Before(range_end.clone()),
        };
        Self { key, end }
    }

    /// Whether the range contains `key`.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            End::Single => self.key == key,
            End::Before(end) => key >= self.key.as_ref() && key < end.as_ref(),
            End::Open => key >= self.key.as_ref(),
        }
    }

    /// Whether the range is empty.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(&self.end, End::Before(end) if *end <= self.key)
    }

    pub(super) fn as_range(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let end = match &self.end {
            End::Single => Bound::Included(self.key.as_ref()),
            End::Before(end) => Bound::Excluded(end.as_ref()),
            End::Open => Bound::Unbounded,
        };
        (Bound::Included(self.key.as_ref()), end)
    }
}

/// The options of a range request, other than its bounds and revision.
pub(crate) struct RangeQuery<'a>(pub(crate) &'a RangeRequest);

impl RangeQuery<'_> {
    /// Whether the requested order is unspecified or the storage order.
    fn in_stored_order(&self) -> bool {
        let (target, order) = (self.0.sort_target(), self.0.sort_order());
        order == SortOrder::None || (target, order) == (SortTarget::Key, SortOrder::Ascend)
    }

    fn has_filters(&self) -> bool {
        let r = self.0;
        r.min_mod_revision != 0 || r.max_mod_revision != 0 || r.min_create_revision != 0 || r.max_create_revision != 0
    }

    /// Checks that keys are neither sorted nor filtered, so that the scan can stop at the limit.
    pub(crate) fn check_streamable(&self) -> Result<(), &'static str> {
        if !self.in_stored_order() {
            return Err("RangeStream does not support custom sort orders");
        }
        if self.has_filters() {
            return Err("RangeStream does not support revision filters");
        }
        Ok(())
    }

    fn matches_filters(&self, version: &Version) -> bool {
        let r = self.0;
        let within = |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
        within(version.main, r.min_mod_revision, r.max_mod_revision)
            && within(version.create_revision, r.min_create_revision, r.max_create_revision)
    }

    /// Converts a version for the response. As in etcd, keys-only also omits the lease, except when sorting by value.
    pub(crate) fn to_key_value(&self, version: &Version) -> KeyValue {
        let r = self.0;
        if !r.keys_only {
            return version.to_key_value();
        }
        KeyValue {
            key: Bytes::copy_from_slice(&version.key),
            create_revision: version.create_revision,
            mod_revision: version.main,
            version: version.version,
            lease: if r.sort_target() == SortTarget::Value { version.lease } else { 0 },
            ..Default::default()
        }
    }

    fn sort(&self, found: &mut [Arc<Version>]) {
        let target = self.0.sort_target();
        if target == SortTarget::Key && self.in_stored_order() {
            return;
        }
        let descending = self.0.sort_order() == SortOrder::Descend;
        match target {
            SortTarget::Key => sort_by(found, descending, |version| version.key.clone()),
            SortTarget::Version => sort_by(found, descending, |version| version.version),
            SortTarget::Create => sort_by(found, descending, |version| version.create_revision),
            SortTarget::Mod => sort_by(found, descending, |version| version.main),
            SortTarget::Value => sort_by(found, descending, |version| version.value.to_bytes()),
        }
    }
}

/// A stable sort that computes each key once, since a value may have to be decompressed.
fn sort_by<K: Ord>(versions: &mut [Arc<Version>], descending: bool, key: impl Fn(&Version) -> K) {
    if descending {
        versions.sort_by_cached_key(|version| Reverse(key(version)));
    } else {
        versions.sort_by_cached_key(|version| key(version));
    }
}

impl State {
    /// Serves a range request. `pending` is the revision that the transaction in progress will get.
    pub(crate) fn range(&self, request: &RangeRequest, pending: Option<i64>) -> Result<RangeResponse> {
        let (totals, versions) = self.select(request, pending)?;
        let kvs = versions.iter().map(|version| RangeQuery(request).to_key_value(version)).collect();
        Ok(RangeResponse { kvs, ..totals })
    }

    /// Like [`Self::range`], but returns the versions beside the response, with their values still compressed.
    pub(crate) fn select(
        &self,
        request: &RangeRequest,
        pending: Option<i64>,
    ) -> Result<(RangeResponse, Vec<Arc<Version>>)> {
        let current = pending.unwrap_or(self.revision);
        if request.revision > current {
            return Err(Error::FutureRevision);
        }
        let at = if request.revision <= 0 { current } else { request.revision };
        if at < self.compact_revision {
            return Err(Error::Compacted);
        }
        let query = RangeQuery(request);
        let bounds = Bounds::new(request.key.clone(), &request.range_end);
        let limit = usize::try_from(request.limit).ok().filter(|l| *l > 0);
        let scan_limit = limit.filter(|_| query.in_stored_order() && !query.has_filters()).map(|l| l.saturating_add(1));
        let (mut found, mut count) = (Vec::new(), 0);
        let mut visit = |version: &Arc<Version>| {
            count += 1;
            if !request.count_only
                && scan_limit.is_none_or(|scan_limit| found.len() < scan_limit)
                && query.matches_filters(version)
            {
                found.push(version.clone());
            }
        };
        if at >= current {
            self.for_each_live(&bounds, &mut visit);
        } else {
            self.for_each_at(&bounds, at, &mut visit);
        }
        query.sort(&mut found);
        let more = limit.is_some_and(|l| found.len() > l);
        if let Some(limit) = limit {
            found.truncate(limit);
        }
        let header = Some(ResponseHeader { revision: current, ..Default::default() });
        Ok((RangeResponse { header, kvs: Vec::new(), more, count }, found))
    }

    /// The latest version of a key, if it exists.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Arc<Version>> {
        self.live.get(key)
    }

    /// The latest version of the adjacent key that has the longer prefix in common with `key`.
    pub(super) fn closest(&self, key: &[u8]) -> Option<&Arc<Version>> {
        let adjacent = [self.live.get_prev(key), self.live.get_next(key)].into_iter().flatten();
        let common_len = |other: &[u8]| std::iter::zip(key, other).take_while(|(a, b)| a == b).count();
        adjacent.max_by_key(|(other, _)| common_len(other)).map(|(_, version)| version)
    }

    /// Visits the latest version of each key in the bounds, in key order.
    pub(super) fn for_each_live(&self, bounds: &Bounds, visit: &mut impl FnMut(&Arc<Version>)) {
        if bounds.end == End::Single {
            self.get(&bounds.key).into_iter().for_each(visit);
        } else if !bounds.is_empty() {
            self.live.range::<_, [u8]>(bounds.as_range()).for_each(|(_, version)| visit(version));
        }
    }
}
