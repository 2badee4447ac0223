//! Compresses responses while they are sent.
//!
//! Go clients request gzip by default, and a list of all Pods takes half a second to compress. Streaming lets the
//! thread serve other connections meanwhile, and avoids buffering the whole response.

use std::convert::Infallible;
use std::io::Write as _;

use async_stream::stream;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::Stream;
use tokio::task::yield_now;

/// The number of bytes compressed per step.
const STEP_BYTES: usize = 64 << 10;
/// Shorter output is buffered until there is more.
const MIN_CHUNK_BYTES: usize = 16 << 10;

/// Compresses these chunks into one gzip stream.
pub(super) fn compress(chunks: impl Iterator<Item = Bytes> + 'static) -> impl Stream<Item = Result<Bytes, Infallible>> {
    stream! {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        for chunk in chunks {
            for step in chunk.chunks(STEP_BYTES) {
                // Writing to a Vec cannot fail.
                let _ = encoder.write_all(step);
                if encoder.get_ref().len() >= MIN_CHUNK_BYTES {
                    yield Ok::<Bytes, Infallible>(std::mem::take(encoder.get_mut()).into());
                }
                yield_now().await;
            }
        }
        yield Ok::<Bytes, Infallible>(encoder.finish().unwrap_or_default().into());
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use flate2::read::GzDecoder;
    use futures::StreamExt as _;
    use rand::Rng as _;

    use super::*;

    #[tokio::test]
    async fn compresses_incrementally() {
        // These bytes are incompressible.
        let mut text = vec![0; 1 << 20];
        rand::rng().fill_bytes(&mut text);
        let (first, rest) = text.split_at(1000);
        let chunks = [Bytes::copy_from_slice(first), Bytes::new(), Bytes::copy_from_slice(rest)];
        let sent: Vec<Bytes> = compress(chunks.into_iter()).map(Result::unwrap).collect().await;
        assert!(
            sent.iter().all(|chunk| chunk.len() < 4 * STEP_BYTES),
            "{:?}",
            sent.iter().map(Bytes::len).collect::<Vec<_>>()
        );
        let (all, mut decoded) = (sent.iter().flatten().copied().collect::<Vec<u8>>(), Vec::new());
        GzDecoder::new(&all[..]).read_to_end(&mut decoded).unwrap();
        assert!(decoded == text);
    }
}
