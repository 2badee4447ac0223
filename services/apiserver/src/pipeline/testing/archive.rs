//! A checkpoint's copy of the store, in format 1.
//!
//! The copy is [`MAGIC`], and then each key and its stored value, each preceded by its length in four big-endian bytes.
//! Encrypted values stay encrypted. It is split into values under `trireme_checkpoints<root>/<UID>/<number>`, outside
//! the keys that the watch cache holds, and so survives compaction.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use tokio::time::Instant;
use trireme_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};

use crate::error::Error;
use crate::storage::client::prefix_end;
use crate::storage::txn::Change;
use crate::storage::{Client, Transaction};

const MAGIC: &[u8] = b"trireme-checkpoint\0\x01";
const CHUNK_BYTES: usize = 256 << 10;
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// Stored values by key.
pub(super) type Contents = BTreeMap<String, Bytes>;

pub(super) fn encode(contents: &Contents) -> Bytes {
    let mut bytes = MAGIC.to_vec();
    for field in contents.iter().flat_map(|(key, value)| [key.as_bytes(), value]) {
        bytes.put_u32(field.len() as u32);
        bytes.put_slice(field);
    }
    bytes.into()
}

/// Returns `None` for a copy that is damaged or has another format.
pub(super) fn decode(mut bytes: Bytes) -> Option<Contents> {
    bytes = bytes.starts_with(MAGIC).then(|| bytes.slice(MAGIC.len()..))?;
    let field = |bytes: &mut Bytes| {
        let length = bytes.try_get_u32().ok()? as usize;
        (length <= bytes.len()).then(|| bytes.split_to(length))
    };
    let mut contents = Contents::new();
    while !bytes.is_empty() {
        contents.insert(String::from_utf8(field(&mut bytes)?.into()).ok()?, field(&mut bytes)?);
    }
    Some(contents)
}

/// The copies of one cluster.
pub(super) struct Archive<'a> {
    client: &'a Client,
    prefix: String,
}

impl<'a> Archive<'a> {
    pub(super) fn new(client: &'a Client, root: &str) -> Self {
        Self { client, prefix: format!("trireme_checkpoints{root}/") }
    }

    pub(super) async fn write(&self, uid: &str, bytes: &Bytes) -> Result<(), Error> {
        for (number, chunk) in bytes.chunks(CHUNK_BYTES).enumerate() {
            let key = format!("{}{uid}/{number:06}", self.prefix);
            let value = Some(bytes.slice_ref(chunk));
            let change = Change { key, expected_revision: None, value, lease: 0, cause: None };
            Transaction::new(change).run(self.client, Instant::now() + TIMEOUT).await?;
        }
        Ok(())
    }

    pub(super) async fn read(&self, uid: &str) -> Result<Bytes, Error> {
        let mut bytes = Vec::new();
        let prefix = format!("{}{uid}/", self.prefix);
        self.client.scan(&prefix, 0, TIMEOUT, |page| page.iter().for_each(|kv| bytes.put_slice(&kv.value))).await?;
        Ok(bytes.into())
    }

    /// The UIDs of the checkpoints that have a copy, or a part of one.
    pub(super) async fn uids(&self) -> Result<BTreeSet<String>, Error> {
        let (key, range_end) = range(&self.prefix);
        let request = RangeRequest { key, range_end, keys_only: true, ..RangeRequest::default() };
        let keys = self.client.range(request, Instant::now() + TIMEOUT).await?.kvs;
        let uid =
            |key: &[u8]| Some(str::from_utf8(key).ok()?.strip_prefix(&self.prefix)?.split_once('/')?.0.to_owned());
        Ok(keys.iter().filter_map(|kv| uid(&kv.key)).collect())
    }

    pub(super) async fn delete(&self, uid: &str) -> Result<(), Error> {
        let (key, range_end) = range(&format!("{}{uid}/", self.prefix));
        let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        let deleted = self.client.call(Instant::now() + TIMEOUT, |mut member| {
            let request = request.clone();
            async move { member.kv.delete_range(request).await }
        });
        deleted.await.map(drop)
    }
}

fn range(prefix: &str) -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(prefix.as_bytes()), prefix_end(prefix.as_bytes()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_truncated_copy_is_not() {
        let stored = Bytes::from_static(b"trireme-checkpoint\0\x01\0\0\0\x02/a\0\0\0\x03k8s");
        let contents = Contents::from([("/a".to_owned(), Bytes::from_static(b"k8s"))]);
        assert_eq!(encode(&contents), stored);
        assert_eq!(decode(stored.clone()), Some(contents));
        assert_eq!(decode(stored.slice(..stored.len() - 1)), None);
    }
}
