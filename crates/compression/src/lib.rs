//! Holds values in memory in compressed form, for the store and the watch cache.
//!
//! Versions of one object differ little, and so do the Pods or Events of one owner, whose keys are adjacent. A value is
//! therefore compressed with a similar one as LZ4's dictionary, if that pays. A dictionary has no dictionary of its own,
//! so a read decompresses at most two blocks.

mod delta;

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use lz4_flex::block;

/// Shorter values have too little repetition to be worth compressing on their own.
const MIN_COMPRESSED_LEN: usize = 1024;
/// The lengths of values that use or serve as a dictionary. LZ4 refers back at most 64 KiB.
const DICTIONARY_LENS: std::ops::Range<usize> = 384..64 << 10;

/// The number of dictionaries that each thread keeps decompressed.
const MAX_RECENT: usize = 4;

thread_local! {
    /// The most recently used first. Consecutive writes, and the values of a list, mostly share their dictionary.
    static RECENT: RefCell<Vec<(Arc<Block>, Vec<u8>)>> = const { RefCell::new(Vec::new()) };
}

/// Calls `use_text` with the decompressed dictionary.
fn with_dictionary<T>(dictionary: &Arc<Block>, use_text: impl FnOnce(&[u8]) -> T) -> T {
    if !dictionary.is_compressed() {
        return use_text(&dictionary.data);
    }
    RECENT.with_borrow_mut(|recent| {
        if let Some(at) = recent.iter().position(|(known, _)| Arc::ptr_eq(known, dictionary)) {
            recent[..=at].rotate_right(1);
        } else {
            recent.truncate(MAX_RECENT - 1);
            recent.insert(0, (dictionary.clone(), dictionary.read(&[]).into_owned()));
        }
        use_text(&recent[0].1)
    })
}

fn compress_with_dictionary(value: &[u8], dictionary: &[u8]) -> Vec<u8> {
    delta::encode(value, dictionary).unwrap_or_else(|| block::compress_with_dict(value, dictionary))
}

/// A value, which may be compressed.
#[derive(Debug, Default, Clone)]
pub struct Packed {
    block: Block,
    /// The dictionary of `block`. It shares its data with another value, and may outlive it.
    dictionary: Option<Arc<Block>>,
}

#[derive(Debug, Default, Clone)]
struct Block {
    data: Bytes,
    /// The uncompressed length. It equals that of `data` only if the block is not compressed.
    len: usize,
}

impl Packed {
    /// Holds `bytes` without copying them, unless they are compressed. `similar` finds a value that may resemble them.
    pub fn new<'a>(bytes: Bytes, similar: impl FnOnce() -> Option<&'a Self>) -> Self {
        let len = bytes.len();
        let dictionary = DICTIONARY_LENS.contains(&len).then(similar).flatten().map(Self::as_dictionary);
        // A dictionary that outlives its own version must not take much more memory than this value would.
        let is_usable = |dictionary: &Arc<Block>| DICTIONARY_LENS.contains(&dictionary.len) && dictionary.len < 2 * len;
        if let Some(dictionary) = dictionary.filter(is_usable)
            && let compressed = with_dictionary(&dictionary, |text| compress_with_dictionary(&bytes, text))
            && let Some(block) = Block::within(&compressed, len, len / 3)
        {
            return Self { block, dictionary: Some(dictionary) };
        }
        let compressed = (len >= MIN_COMPRESSED_LEN).then(|| Block::within(&block::compress(&bytes), len, len / 4 * 3));
        Self { block: compressed.flatten().unwrap_or(Block { data: bytes, len }), dictionary: None }
    }

    /// Like [`Self::new`], for the first version of a key. `neighbor` finds the value of an adjacent key.
    ///
    /// A value inherits its neighbor's dictionary, so a long run of nearly equal values could be left with a poor one.
    /// The second value of such a run becomes a new dictionary instead.
    pub fn beside<'a>(bytes: Bytes, neighbor: impl FnOnce() -> Option<&'a Self>) -> Self {
        let neighbor = DICTIONARY_LENS.contains(&bytes.len()).then(neighbor).flatten();
        let packed = Self::new(bytes.clone(), || neighbor);

        let has_poor_dictionary = packed.dictionary.is_some() && packed.block.data.len() > delta::max_len(&bytes);
        if has_poor_dictionary
            && bytes.len() >= MIN_COMPRESSED_LEN
            && let Some(neighbor) = neighbor
            && delta::encode(&bytes, &neighbor.read()).is_some()
        {
            return Self::new(bytes, || None);
        }
        packed
    }

    /// The dictionary for a similar value: that of this value, or else this value itself.
    fn as_dictionary(&self) -> Arc<Block> {
        self.dictionary.clone().unwrap_or_else(|| Arc::new(self.block.clone()))
    }

    /// The length without compression.
    #[must_use]
    pub fn len(&self) -> usize {
        self.block.len
    }

    /// Whether the value is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether reading the value decompresses it.
    #[must_use]
    pub fn is_compressed(&self) -> bool {
        self.block.is_compressed()
    }

    /// The value, which is borrowed unless it is compressed.
    #[must_use]
    pub fn read(&self) -> Cow<'_, [u8]> {
        match &self.dictionary {
            Some(dictionary) => with_dictionary(dictionary, |text| self.block.read(text)),
            None => self.block.read(&[]),
        }
    }

    /// The value, which is shared unless it is compressed.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        if self.is_compressed() { self.read().into_owned().into() } else { self.block.data.clone() }
    }
}

/// Holds the bytes without compressing them.
impl From<Bytes> for Packed {
    fn from(data: Bytes) -> Self {
        Self { block: Block { len: data.len(), data }, dictionary: None }
    }
}

impl PartialEq for Packed {
    fn eq(&self, other: &Self) -> bool {
        self.read() == other.read()
    }
}

impl Block {
    /// The block of `len` bytes in their `compressed` form, unless that exceeds `limit`.
    fn within(compressed: &[u8], len: usize, limit: usize) -> Option<Self> {
        // The encoder's buffer has room for the worst case, so the result is copied out of it.
        (compressed.len() <= limit).then(|| Self { data: Bytes::copy_from_slice(compressed), len })
    }

    fn is_compressed(&self) -> bool {
        self.data.len() != self.len
    }

    fn read(&self, dictionary: &[u8]) -> Cow<'_, [u8]> {
        if !self.is_compressed() {
            return Cow::Borrowed(&self.data);
        }
        // Continuing would serve a wrong value, and write it to the next snapshot.
        #[allow(clippy::expect_used, reason = "only corrupt memory can fail to decompress")]
        block::decompress_with_dict(&self.data, self.len, dictionary).expect("a value in memory is corrupt").into()
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

    use proptest::prelude::*;

    use super::*;

    fn noise(seed: u64, len: usize) -> Vec<u8> {
        let byte = |index| BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, index)) as u8;
        (0..len).map(byte).collect()
    }

    #[test]
    fn only_a_long_repetitive_value_is_compressed_on_its_own() {
        let stored_len = |len: usize| Packed::new(vec![b'x'; len].into(), || None).block.data.len();
        assert_eq!([0, MIN_COMPRESSED_LEN - 1].map(stored_len), [0, MIN_COMPRESSED_LEN - 1]);
        assert!(stored_len(MIN_COMPRESSED_LEN) < 100);
    }

    #[test]
    fn similar_values_share_one_dictionary() {
        let variant = |seed| Bytes::from([noise(0, 2000), noise(seed, 50)].concat());
        let first = Packed::new(variant(1), || None);
        let second = Packed::new(variant(2), || Some(&first));
        let third = Packed::new(variant(3), || Some(&second));
        assert!(second.block.data.len() < 100 && third.block.data.len() < 100);
        assert!(Arc::ptr_eq(second.dictionary.as_ref().unwrap(), third.dictionary.as_ref().unwrap()));
        drop((first, second));
        assert_eq!(third.to_bytes(), variant(3));

        assert!(Packed::new(noise(4, 2050).into(), || Some(&third)).dictionary.is_none());
        assert!(Packed::new(noise(0, 500).into(), || Some(&third)).dictionary.is_none());
    }

    #[test]
    fn a_run_of_similar_values_gets_its_own_dictionary() {
        let variant = |seed| Bytes::from([noise(0, 3000), noise(1, 1000), noise(seed, 50)].concat());
        let mut previous = Packed::beside(noise(0, 3000).into(), || None);

        let mut lens = Vec::new();
        for seed in 2..6 {
            let value = Packed::beside(variant(seed), || Some(&previous));
            assert_eq!(value.to_bytes(), variant(seed));
            lens.push(value.block.data.len());
            previous = value;
        }
        assert!(matches!(lens[..], [1000..1200, 4050, ..100, ..100]), "{lens:?}");
    }

    proptest! {
        #[test]
        fn values_read_back_unchanged(shapes in prop::collection::vec((0..3u64, 0..2000usize, 0..2000usize), 1..5)) {
            let mut previous = None;
            for (seed, noise_len, zeros) in shapes {
                let bytes = Bytes::from([noise(seed, noise_len), vec![0; zeros]].concat());
                let value = Packed::new(bytes.clone(), || previous.as_ref());
                prop_assert!(value.block.data.len() <= bytes.len());
                prop_assert_eq!((value.len(), value.to_bytes()), (bytes.len(), bytes));
                previous = Some(value);
            }
        }
    }
}
