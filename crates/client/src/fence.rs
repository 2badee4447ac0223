//! The fencing token of a write.

/// The shard lease under which a write is made. The API server rejects the write if the lease record has another
/// revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fence {
    /// The controller that writes.
    pub controller: String,
    /// The `namespace/name` being reconciled.
    pub key: String,
    /// The shard of that key.
    pub shard: u32,
    /// The revision of the lease record.
    pub epoch: i64,
    /// The name of the lease record, a Lease in kube-system.
    pub claim: String,
}
