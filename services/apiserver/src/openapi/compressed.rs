//! A cached document. It is stored compressed, which takes a tenth of the space and is what most clients request.
//!
//! Its parts are compressed separately and concatenate to one gzip stream, so adding or removing a kind leaves the
//! other parts unchanged.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use flate2::read::GzDecoder;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};
use futures::stream;
use serde::Serialize;
use sha2::{Digest, Sha512};

use crate::types::Body;

/// The chunk size for decompressing for a client that does not accept gzip.
const CHUNK_BYTES: usize = 64 << 10;

/// A gzip header (RFC 1952): deflate, no name or time, unknown OS.
const GZIP_HEADER: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty final deflate block (RFC 1951).
const LAST_BLOCK: [u8; 2] = [3, 0];

/// A fragment of a document, and its hash.
#[derive(Debug)]
pub(super) struct Part {
    hash: [u8; 64],
    crc: Crc,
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
    pub(super) fn from_writer(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Arc<Self> {
        let encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        let mut tee = Tee { digest: Sha512::new(), crc: Crc::new(), encoder };
        // Writing to memory cannot fail.
        let mut buffered = io::BufWriter::with_capacity(CHUNK_BYTES, &mut tee);
        let result = write(&mut buffered).and_then(|()| buffered.flush());
        debug_assert!(result.is_ok());
        drop(buffered);
        let deflated = std::mem::take(tee.encoder.get_mut()).into();
        Arc::new(Self { hash: tee.digest.finalize().into(), crc: tee.crc, deflated })
    }

    /// Compresses `bytes`.
    pub(super) fn from_bytes(bytes: &[u8]) -> Arc<Self> {
        Self::from_writer(|out| out.write_all(bytes))
    }
}

// === impl CompressedDocument ===

impl CompressedDocument {
    /// Encodes a document as JSON. It consists of strings and values, so encoding cannot fail.
    pub(super) fn json(document: &impl Serialize) -> Self {
        Self::from_parts(
            "application/json",
            &[Part::from_writer(|out| serde_json::to_writer(out, document).map_err(Into::into))],
        )
    }

    /// Concatenates parts into a document.
    pub(super) fn from_parts(content_type: &'static str, parts: &[Arc<Part>]) -> Self {
        let hash = match parts {
            [only] => hex::encode_upper(only.hash),
            parts => {
                let combined = parts.iter().fold(Sha512::new(), |hash, part| hash.chain_update(part.hash));
                hex::encode_upper(combined.finalize())
            }
        };
        let mut crc = Crc::new();
        parts.iter().for_each(|part| crc.combine(&part.crc));
        let mut trailer = LAST_BLOCK.to_vec();
        trailer.extend(crc.sum().to_le_bytes());
        trailer.extend(crc.amount().to_le_bytes());
        let blocks = parts.iter().map(|part| part.deflated.clone());
        let compressed = [Bytes::from_static(GZIP_HEADER)].into_iter().chain(blocks).chain([trailer.into()]).collect();
        Self { hash, content_type, compressed }
    }

    /// The compressed document.
    pub(super) fn compressed(&self) -> Body {
        Body::Stream(Box::pin(stream::iter(self.compressed.clone().into_iter().map(Ok))))
    }

    /// The uncompressed body, decompressed as the client reads it, so that a stalled client costs almost nothing.
    pub(super) fn uncompressed(&self) -> Body {
        Body::Stream(Box::pin(stream::iter(self.decompress())))
    }

    fn decompress(&self) -> DecompressedChunks {
        DecompressedChunks {
            decoder: GzDecoder::new(ChainedReader {
                pieces: self.compressed.clone().into_iter(),
                current: Bytes::new(),
            }),
        }
    }

    /// The whole uncompressed document.
    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        // Data compressed here always decompresses.
        _ = self.decompress().decoder.read_to_end(&mut bytes);
        bytes
    }
}

/// Writes to all three sinks.
struct Tee {
    digest: Sha512,
    crc: Crc,
    encoder: DeflateEncoder<Vec<u8>>,
}

impl Write for Tee {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.encoder.write_all(bytes)?;
        self.digest.update(bytes);
        self.crc.update(bytes);
        Ok(bytes.len())
    }

    /// Ends the block at a byte boundary.
    fn flush(&mut self) -> io::Result<()> {
        self.encoder.flush()
    }
}

/// Reads pieces in sequence.
struct ChainedReader {
    pieces: std::vec::IntoIter<Bytes>,
    current: Bytes,
}

impl Read for ChainedReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.pieces.next() {
                Some(piece) => self.current = piece,
                None => return Ok(0),
            }
        }
        let length = buf.len().min(self.current.len());
        self.current.copy_to_slice(&mut buf[..length]);
        Ok(length)
    }
}

struct DecompressedChunks {
    decoder: GzDecoder<ChainedReader>,
}

impl Iterator for DecompressedChunks {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut piece = Vec::with_capacity(CHUNK_BYTES);
        match self.decoder.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut piece) {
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
        let parts: Vec<_> = texts.iter().map(|text| Part::from_bytes(text)).collect();
        let document = CompressedDocument::from_parts("application/json", &parts);
        let expected = texts.concat();
        assert_eq!(document.to_vec(), expected);
        // Decode it as one ordinary stream: the trailing checksums are verified, and nothing may follow them.
        let stream = document.compressed.concat();
        let mut decoded = Vec::new();
        let mut decoder = flate2::bufread::GzDecoder::new(&stream[..]);
        decoder.read_to_end(&mut decoded).unwrap();
        assert_eq!((decoded == expected, decoder.into_inner().len()), (true, 0));
        assert_ne!(document.hash, CompressedDocument::from_parts("application/json", &parts[1..]).hash);
    }
}
