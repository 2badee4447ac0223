//! Seeded property tests of the rewriting, with damaged input and reads of any size.

use futures::FutureExt as _;
use loona_hpack::huffman::HuffmanDecoder;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use super::{InspectedStream, Inspector};
use crate::frames::{FRAME_HEADER_LEN, HeaderLimit};
use crate::huffman;
use crate::targets::{TargetRewriter, Targets, escape_into};

const SEEDS: u64 = 500;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADERS: u8 = 1;
/// `GET /target?labelSelector=a>1` in the Huffman code, as a new entry of the table, and a reference to that entry.
const INDEXED_BLOCK: &[u8] =
    b"\x82\x87\x45\x93\x61\x23\xb2\x62\xa7\xfc\xa0\x71\x96\x8d\xc5\xa0\xa4\x49\xec\x80\x7f\xf6\x1f\xbe";
/// A change of the table's size, and a target that follows a header with a literal name.
const PLAIN_BLOCK: &[u8] = b"\x3f\x45\x00\x01x\x03<y>\x04\x0e/target?a<\"1\"#\x82";

/// A connection after its client has sent some input, and is waiting for a response.
struct Connection {
    inspected: InspectedStream<DuplexStream>,
    output: Vec<u8>,
}

impl Connection {
    /// Writes and reads in parts of random sizes, until a read would block or fails.
    fn feed(mut input: &[u8], is_http2: bool, rng: &mut StdRng) -> Self {
        let (mut client, server) = duplex(1 << 20);
        let mut connection = Self { inspected: InspectedStream::new(server, is_http2, None), output: Vec::new() };
        let max_len = 1_usize << rng.random_range(0..12_u32);

        while !input.is_empty() {
            let (part, rest) = input.split_at(rng.random_range(1..=max_len).min(input.len()));
            client.write_all(part).now_or_never().unwrap().unwrap();
            input = rest;

            let mut chunk = vec![0; rng.random_range(1..=max_len)];
            loop {
                let outcome = connection.inspected.read(&mut chunk).now_or_never();
                let Some(result) = outcome else { break };
                let Ok(len) = result else { return connection };

                assert_ne!(len, 0, "the input has not ended");
                connection.output.extend_from_slice(&chunk[..len]);
            }
        }
        connection
    }

    /// The bytes that are held back.
    fn held(&self) -> &[u8] {
        &self.inspected.buffer
    }

    fn targets(&self) -> &Targets {
        let Inspector::Http2(_, rewriter) = &self.inspected.inspector else { panic!("not an HTTP/2 connection") };
        &rewriter.targets
    }
}

fn random_bytes(max_len: usize, rng: &mut StdRng) -> Vec<u8> {
    let mut bytes = vec![0; rng.random_range(0..=max_len)];
    rng.fill(&mut bytes[..]);
    bytes
}

/// Replaces, inserts or removes a few bytes.
fn damaged(sample: &[u8], rng: &mut StdRng) -> Vec<u8> {
    let mut bytes = sample.to_vec();
    for _ in 0..rng.random_range(0..5_u32) {
        let at = rng.random_range(0..bytes.len());
        let byte: u8 = if rng.random_bool(0.5) { rng.random() } else { sample[rng.random_range(0..sample.len())] };
        match rng.random_range(0..4_u32) {
            0 => bytes.insert(at, byte),
            1 => _ = bytes.remove(at),
            _ => bytes[at] = byte,
        }
    }
    bytes
}

fn escaped(text: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::new();
    escape_into(text, &mut escaped);
    escaped
}

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let [_, high, middle, low] = (payload.len() as u32).to_be_bytes();
    [&[high, middle, low, kind, flags, 0, 0, 0, 1][..], payload].concat()
}

/// A HEADERS frame that has only a target, as a literal of less than 127 bytes.
fn target_frame(target: &str) -> Vec<u8> {
    frame(HEADERS, 5, &[&[4, target.len() as u8][..], target.as_bytes()].concat())
}

#[test]
fn http1_changes_only_the_targets_of_valid_requests() {
    for seed in 0..SEEDS {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut input = Vec::new();
        let mut expected = Vec::new();

        for _ in 0..3 {
            let (sent, target) = if rng.random_bool(0.5) { ("/a?b", "/a?b") } else { ("/`?>é", "/%60?%3E%C3%A9") };
            let end = if rng.random_bool(0.8) { "\r\n" } else { "\n" };
            let empty_lines = end.repeat(rng.random_range(0..2_usize));
            let headers = format!("X: <a> b{end}").repeat(rng.random_range(0..8_usize));
            // A body that looks like a request is still a body.
            let body = if rng.random_bool(0.5) { random_bytes(40, rng) } else { b"GET /< HTTP/1.1\r\n\r\n".to_vec() };

            for (stream, target) in [(&mut input, sent), (&mut expected, target)] {
                let length = format!("Content-Length: {}{end}", body.len());
                stream.extend(format!("{empty_lines}POST {target} HTTP/1.1{end}{headers}{length}{end}").bytes());
                stream.extend_from_slice(&body);
            }
        }

        assert_eq!(Connection::feed(&input, false, rng).output, expected, "seed {seed}");
    }
}

#[test]
fn damaged_http1_is_only_escaped_however_it_is_split() {
    let sample = b"POST /a?b>\"c HTTP/1.1\r\nX: <\r\nContent-Length: 3\r\n\r\n<\n\n\r\nGET /# HTTP/1.0\n\n".repeat(2);

    for seed in 0..SEEDS {
        let rng = &mut StdRng::seed_from_u64(seed);
        let input = if seed.is_multiple_of(10) { random_bytes(300, rng) } else { damaged(&sample, rng) };
        let first = Connection::feed(&input, false, rng);
        let second = Connection::feed(&input, false, rng);

        assert_eq!(first.output, second.output, "seed {seed}");
        assert_eq!(escaped(&[&first.output[..], first.held()].concat()), escaped(&input), "seed {seed}");

        let held = String::from_utf8_lossy(first.held());
        assert!(!held.contains("\n\n") && !held.contains("\n\r\n"), "seed {seed}: a whole head is held back");
    }
}

#[test]
fn http2_frames_without_such_a_target_pass_unchanged() {
    for seed in 0..SEEDS {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut input = PREFACE.to_vec();

        for _ in 0..4 {
            // Only a HEADERS frame starts a block, whatever the others contain.
            let payload = if rng.random_bool(0.5) { random_bytes(40, rng) } else { target_frame("/target?a>1") };
            input.extend(frame(rng.random_range(2..12_u8), rng.random(), &payload));
            input.extend(frame(0, 0, INDEXED_BLOCK));
            input.extend(target_frame("/target?a%3E1"));
        }

        assert_eq!(Connection::feed(&input, true, rng).output, input, "seed {seed}");
    }
}

#[test]
fn damaged_http2_is_held_back_only_within_one_frame() {
    let sample = [frame(HEADERS, 4, INDEXED_BLOCK), frame(0, 1, b"data"), frame(HEADERS, 5, PLAIN_BLOCK)].concat();

    for seed in 0..SEEDS {
        let rng = &mut StdRng::seed_from_u64(seed);
        let frames = if seed.is_multiple_of(10) { random_bytes(300, rng) } else { damaged(&sample, rng) };
        let input = [PREFACE, &frames[..]].concat();
        let connection = Connection::feed(&input, true, rng);

        // A failed connection has not read all of its input.
        let is_failed = HeaderLimit::new().check(&input).is_err();
        if is_failed {
            assert!(connection.output.len() < input.len(), "seed {seed}");
            continue;
        }

        assert_eq!(connection.held(), &input[connection.output.len()..], "seed {seed}");
        if let [high, middle, low, kind, _, _, _, _, _, payload @ ..] = connection.held() {
            assert_eq!(*kind, HEADERS, "seed {seed}");
            assert!(payload.len() < u32::from_be_bytes([0, *high, *middle, *low]) as usize, "seed {seed}");
        }
    }
}

#[test]
fn another_decoder_finds_the_same_headers_in_a_rewritten_block() {
    let mut replaced = 0;

    for seed in 0..SEEDS {
        let rng = &mut StdRng::seed_from_u64(seed);
        let block = damaged(if rng.random_bool(0.5) { INDEXED_BLOCK } else { PLAIN_BLOCK }, rng);

        // The frame has padding and a priority. A target that is cut off must not continue in the padding.
        let padding = b"<<<<<<<<";
        let fields = [padding.len() as u8, 0, 0, 0, 0, 16];
        let input = [PREFACE, &frame(HEADERS, 0x2c, &[&fields[..], &block[..], &padding[..]].concat())[..]].concat();
        let connection = Connection::feed(&input, true, rng);

        let start = PREFACE.len() + FRAME_HEADER_LEN + fields.len();
        let end = start + block.len();
        assert_eq!(connection.output[..start], input[..start], "seed {seed}");
        assert_eq!(connection.output[end..], input[end..], "seed {seed}");

        let Ok(sent) = loona_hpack::Decoder::new().decode(&block) else { continue };
        let received = loona_hpack::Decoder::new().decode(&connection.output[start..end]).unwrap();
        assert_eq!(sent.len(), received.len(), "seed {seed}");

        for ((name, value), (received_name, received_value)) in sent.iter().zip(&received) {
            assert_eq!(name, received_name, "seed {seed}");
            if value == received_value {
                continue;
            }

            let target = connection.targets().get(std::str::from_utf8(received_value).unwrap()).unwrap();
            assert_eq!(name, b":path", "seed {seed}");
            assert_eq!(target.as_str().as_bytes(), escaped(value), "seed {seed}");
            assert!(received_value.len() <= value.len(), "seed {seed}: the table's entry has grown");
            replaced += 1;
        }
    }
    assert!(replaced > SEEDS / 10, "only {replaced} targets were replaced");
}

#[test]
fn another_decoder_agrees_on_the_huffman_code() {
    let mut decoder = HuffmanDecoder::new();
    let rng = &mut StdRng::seed_from_u64(0);

    for _ in 0..20 * SEEDS {
        // The long codes start with many one bits.
        let mut encoded = vec![0xff; rng.random_range(0..4_usize)];
        encoded.extend(random_bytes(4, rng));
        assert_eq!(huffman::decode(&encoded), decoder.decode(&encoded).ok(), "{encoded:?}");
    }
}

#[test]
fn a_connection_stores_the_targets_of_all_its_streams_but_not_without_limit() {
    let target = |number: usize| format!("/{number:0>100}?a>1");
    let frame_len = target_frame(&target(0)).len();

    for (count, is_first_stored) in [(1000, true), (4000, false)] {
        let mut frames = PREFACE.to_vec();
        frames.extend((0..count).flat_map(|number| target_frame(&target(number))));

        let mut rewriter = TargetRewriter::new();
        let ready = rewriter.rewrite(&mut frames);
        assert_eq!(ready, frames.len());

        let placeholder = |number: usize| {
            let end = PREFACE.len() + (number + 1) * frame_len;
            String::from_utf8(frames[end - target(number).len()..end].to_vec()).unwrap()
        };
        assert_eq!(rewriter.targets.get(&placeholder(0)).is_some(), is_first_stored, "{count} targets");

        let last = rewriter.targets.get(&placeholder(count - 1)).unwrap();
        assert_eq!(last.as_str(), target(count - 1).replace('>', "%3E"));
    }
}

#[test]
fn a_placeholder_cannot_be_predicted() {
    let rng = &mut StdRng::seed_from_u64(0);
    let input = [PREFACE, &target_frame("/target?labelSelector=a>1")[..]].concat();
    assert_ne!(Connection::feed(&input, true, rng).output, Connection::feed(&input, true, rng).output);

    let too_short = [PREFACE, &target_frame("/?a>1")[..]].concat();
    assert_eq!(Connection::feed(&too_short, true, rng).output, too_short);
}
