//! A cached document. It is stored compressed, which takes a tenth of the space and is what most clients request.
//!
//! Its parts are compressed separately and concatenate to one gzip stream, so adding or removing a kind leaves the other
//! parts unchanged.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use flate2::read::GzDecoder;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};
use futures::stream;
use serde::Serialize;
use sha2::{Digest, Sha512};

use crate::contract::Body;

/// The chunk size for decompressing for a client that does not accept gzip.
const CHUNK: usize = 64 << 10;

/// A gzip header (RFC 1952): deflate, no name or time, unknown OS.
const HEAD: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty final deflate block (RFC 1951).
const LAST_BLOCK: [u8; 2] = [3, 0];

/// A fragment of a document, and its hash.
#[derive(Debug)]
pub(super) struct Part {
    hash: [u8; 64],
    sum: Crc,
    /// Complete, non-final deflate blocks, so that another part can follow.
    deflated: Bytes,
}

/// A document and the hash of its bytes.
#[derive(Debug)]
pub(super) struct CompressedDocument {
    pub(super) hash: String,
    pub(super) content_type: &'static str,
    /// A gzip stream, in pieces.
    compressed: Vec<Bytes>,
}

// === impl Part ===

impl Part {
    /// Compresses what `write` writes.
    pub(super) fn written(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Arc<Self> {
        let encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        let mut tee = Tee { digest: Sha512::new(), sum: Crc::new(), encoder };
        // Writing to memory cannot fail.
        let mut buffered = io::BufWriter::with_capacity(CHUNK, &mut tee);
        let written = write(&mut buffered).and_then(|()| buffered.flush());
        debug_assert!(written.is_ok());
        drop(buffered);
        let deflated = std::mem::take(tee.encoder.get_mut()).into();
        Arc::new(Self { hash: tee.digest.finalize().into(), sum: tee.sum, deflated })
    }

    /// Compresses a text.
    pub(super) fn text(text: &[u8]) -> Arc<Self> {
        Self::written(|out| out.write_all(text))
    }
}

// === impl CompressedDocument ===

impl CompressedDocument {
    /// Encodes a document as JSON. It consists of strings and values, so encoding cannot fail.
    pub(super) fn json(document: &impl Serialize) -> Self {
        Self::of("application/json", &[Part::written(|out| serde_json::to_writer(out, document).map_err(Into::into))])
    }

    /// Concatenates parts into a document.
    pub(super) fn of(content_type: &'static str, parts: &[Arc<Part>]) -> Self {
        let hash = match parts {
            [one] => hex::encode_upper(one.hash),
            parts => {
                let all = parts.iter().fold(Sha512::new(), |hash, part| hash.chain_update(part.hash));
                hex::encode_upper(all.finalize())
            }
        };
        let mut sum = Crc::new();
        parts.iter().for_each(|part| sum.combine(&part.sum));
        let mut end = LAST_BLOCK.to_vec();
        end.extend(sum.sum().to_le_bytes());
        end.extend(sum.amount().to_le_bytes());
        let blocks = parts.iter().map(|part| part.deflated.clone());
        let compressed = [Bytes::from_static(HEAD)].into_iter().chain(blocks).chain([end.into()]).collect();
        Self { hash, content_type, compressed }
    }

    /// The compressed document.
    pub(super) fn compressed(&self) -> Body {
        Body::Stream(Box::pin(stream::iter(self.compressed.clone().into_iter().map(Ok))))
    }

    /// The uncompressed body, decompressed as the client reads it, so that a stalled client costs almost nothing.
    pub(super) fn plain(&self) -> Body {
        Body::Stream(Box::pin(stream::iter(self.pieces())))
    }

    fn pieces(&self) -> Pieces {
        Pieces { decoder: GzDecoder::new(Joined { pieces: self.compressed.clone().into_iter(), now: Bytes::new() }) }
    }

    /// The whole uncompressed document.
    pub(super) fn bytes(&self) -> Vec<u8> {
        let mut all = Vec::new();
        // Data compressed here always decompresses.
        _ = self.pieces().decoder.read_to_end(&mut all);
        all
    }
}

/// Writes to all three sinks.
struct Tee {
    digest: Sha512,
    sum: Crc,
    encoder: DeflateEncoder<Vec<u8>>,
}

impl Write for Tee {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.encoder.write_all(bytes)?;
        self.digest.update(bytes);
        self.sum.update(bytes);
        Ok(bytes.len())
    }

    /// Ends the block at a byte boundary.
    fn flush(&mut self) -> io::Result<()> {
        self.encoder.flush()
    }
}

/// Reads pieces in sequence.
struct Joined {
    pieces: std::vec::IntoIter<Bytes>,
    now: Bytes,
}

impl Read for Joined {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.now.is_empty() {
            match self.pieces.next() {
                Some(piece) => self.now = piece,
                None => return Ok(0),
            }
        }
        let length = into.len().min(self.now.len());
        self.now.copy_to_slice(&mut into[..length]);
        Ok(length)
    }
}

struct Pieces {
    decoder: GzDecoder<Joined>,
}

impl Iterator for Pieces {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut piece = Vec::with_capacity(CHUNK);
        match self.decoder.by_ref().take(CHUNK as u64).read_to_end(&mut piece) {
            Ok(0) => None,
            Ok(_) => Some(Ok(piece.into())),
            Err(error) => Some(Err(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_form_one_gzip_stream() {
        let texts: [&[u8]; 4] = [b"{\"a\":", b"", &[b'x'; 200_000], b"}"];
        let parts: Vec<_> = texts.iter().map(|text| Part::text(text)).collect();
        let retained = CompressedDocument::of("application/json", &parts);
        let whole = texts.concat();
        assert_eq!(retained.bytes(), whole);
        // Decode it as one ordinary stream: the trailing checksums are verified, and nothing may follow them.
        let stream = retained.compressed.concat();
        let mut read = Vec::new();
        let mut decoder = flate2::bufread::GzDecoder::new(&stream[..]);
        decoder.read_to_end(&mut read).unwrap();
        assert_eq!((read == whole, decoder.into_inner().len()), (true, 0));
        assert_ne!(retained.hash, CompressedDocument::of("application/json", &parts[1..]).hash);
    }
}
