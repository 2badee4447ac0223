//! The value of a version, in the form in which it is held in memory.
use bytes::Bytes;

/// Shorter values have too little repetition to be worth compressing.
const MIN_COMPRESSED_LEN: usize = 1024;

/// A value, compressed with LZ4 if that saves at least a quarter. The log and the snapshots hold it uncompressed.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Value {
    data: Bytes,
    /// The uncompressed length. It equals that of `data` only if the value is not compressed.
    len: usize,
}

impl Value {
    /// Holds `bytes` without copying them, unless they are compressed.
    pub(super) fn new(bytes: Bytes) -> Self {
        let len = bytes.len();
        let compressed = (len >= MIN_COMPRESSED_LEN).then(|| lz4_flex::block::compress(&bytes));
        // The encoder's buffer has room for the worst case, so the result is copied out of it.
        let smaller = compressed.filter(|compressed| compressed.len() <= len / 4 * 3);
        Self { data: smaller.map_or(bytes, |compressed| Bytes::copy_from_slice(&compressed)), len }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        if self.data.len() == self.len {
            return self.data.clone();
        }
        // Continuing would serve a wrong value, and write it to the next snapshot.
        #[allow(clippy::expect_used, reason = "only corrupt memory can fail to decompress")]
        lz4_flex::block::decompress(&self.data, self.len).expect("a value in memory is corrupt").into()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_a_long_repetitive_value_is_compressed() {
        let stored_len = |len: usize| Value::new(vec![b'x'; len].into()).data.len();
        assert_eq!([0, MIN_COMPRESSED_LEN - 1].map(stored_len), [0, MIN_COMPRESSED_LEN - 1]);
        assert!(stored_len(MIN_COMPRESSED_LEN) < 100);
    }

    proptest! {
        #[test]
        fn a_value_reads_back_unchanged(noise in prop::collection::vec(any::<u8>(), 0..2000), zeros in 0..2000usize) {
            let bytes = Bytes::from([noise, vec![0; zeros]].concat());
            let value = Value::new(bytes.clone());
            prop_assert!(value.data.len() <= bytes.len());
            prop_assert_eq!((value.len(), value.to_bytes()), (bytes.len(), bytes));
        }
    }
}
