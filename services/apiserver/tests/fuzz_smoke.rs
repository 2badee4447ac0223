//! Briefly runs the `cargo fuzz` targets on their seeds and on deterministic mutations of them.

use std::panic::catch_unwind;
use std::path::Path;

#[path = "../../../fuzz/bodies.rs"]
mod bodies;

/// The number of inputs generated from a target's seeds.
const GENERATED_INPUTS: usize = 2000;
/// The number of failing inputs to report.
const MAX_REPORTED: usize = 5;

/// Fragments for building inputs, in addition to the seeds.
const FRAGMENTS: [&[u8]; 24] = [
    b"null",
    b"{}",
    b"[]",
    b"\"\"",
    b"-1",
    b"1e999",
    b"9223372036854775808",
    b"0.1",
    b"\"1Gi\"",
    b"\"a/b/c\"",
    b"\\ud800",
    b"\xff\xfe",
    b"\0",
    b"\"$patch\":\"delete\",",
    b"\"name\":\"c\",",
    b"/-",
    b"/0",
    b"~1",
    b"&a ",
    b"*a",
    b"<<: ",
    b"\n  ",
    b",",
    b"'",
];

/// xorshift, which is random enough here.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % end.max(1) as u64).unwrap()
    }

    /// A random range of the input.
    fn range(&mut self, input: &[u8]) -> std::ops::Range<usize> {
        let start = self.below(input.len() + 1);
        start..start + self.below((input.len() - start).min(64) + 1)
    }

    fn mutate(&mut self, input: &mut Vec<u8>, seeds: &[Vec<u8>]) {
        let range = self.range(input);
        let replacement = match self.below(6) {
            // Replace a range with a fragment, or insert one.
            0 => FRAGMENTS[self.below(FRAGMENTS.len())].to_vec(),
            1 => {
                let fragment = FRAGMENTS[self.below(FRAGMENTS.len())];
                return drop(input.splice(range.start..range.start, fragment.iter().copied()));
            }
            // Delete a range, duplicate it, or take it from another seed.
            2 => Vec::new(),
            3 => input[range.clone()].repeat(1 + self.below(20)),
            4 => {
                let other = &seeds[self.below(seeds.len())];
                other[self.range(other)].to_vec()
            }
            _ => {
                if let Some(byte) = input.get_mut(range.start) {
                    *byte ^= 1 << self.below(8);
                }
                return;
            }
        };
        input.splice(range, replacement);
    }
}

fn run_target(target: &str, body: fn(&[u8])) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/seeds").join(target);
    let mut paths: Vec<_> = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let seeds: Vec<Vec<u8>> = paths.iter().map(|path| std::fs::read(path).unwrap()).collect();
    let mut random = Random(0x9e37_79b9_7f4a_7c15);
    let mutated = (0..GENERATED_INPUTS).map(|_| {
        let mut input = seeds[random.below(seeds.len())].clone();
        for _ in 0..=random.below(4) {
            random.mutate(&mut input, &seeds);
        }
        input
    });
    let inputs = seeds.iter().cloned().chain(mutated.collect::<Vec<_>>());
    let failed = inputs.filter(|input| catch_unwind(|| body(input)).is_err()).take(MAX_REPORTED);
    let failed: Vec<String> = failed.map(|input| input.escape_ascii().to_string()).collect();
    assert!(failed.is_empty(), "{target} fails with\n{}", failed.join("\n"));
}

macro_rules! fuzz_tests {
    ($($target:ident)*) => {
        $(#[test]
        fn $target() {
            run_target(stringify!($target), bodies::$target);
        })*
    };
}

fuzz_tests!(json yaml protobuf json_patch merge_patch strategic_patch apply field_paths selectors cel);
