//! A deterministic simulation of failing workers, which runs the production code on an in-memory store and tokio's paused
//! clock. Workers start, shut down, crash, and freeze beyond their leases; messages are lost, delayed and duplicated;
//! controllers write keys in their shards. One seed determines everything.
//!
//! It checks that a key's epoch never decreases and always matches its shard's lease, that no shard is unowned for longer
//! than the lease duration plus two seconds while a worker is healthy, and that the shards end up evenly assigned.
//!
//! A failure prints its seed. To run one seed, or many (10,000 take a few minutes):
//!
//! ```text
//! TRIREME_SEED=4711 cargo test -p trireme-client the_laws_hold -- --nocapture
//! TRIREME_SEEDS=10000 cargo test -p trireme-client the_laws_hold
//! ```

mod store;
mod world;

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use world::Outcome;

/// The default number of seeds.
const SEEDS: u64 = 1_000;

fn from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn live(seed: u64, fenced: bool) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(world::live(seed, fenced, from_env("TRIREME_SEED").is_some()))
}

#[test]
fn the_laws_hold_for_every_seed() {
    let seeds = match from_env("TRIREME_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..from_env("TRIREME_SEEDS").unwrap_or(SEEDS),
    };
    let (next, all) = (AtomicU64::new(seeds.start), Mutex::new(Outcome::default()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while all.lock().broken.is_none() {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let story = live(seed, true);
                    let mut all = all.lock();
                    (all.written, all.refused) = (all.written + story.written, all.refused + story.refused);
                    all.broken = all.broken.take().or(story.broken.map(|broken| format!("seed {seed}: {broken}")));
                }
            });
        }
    });
    let all = all.into_inner();
    assert_eq!(all.broken, None, "TRIREME_SEED runs one seed alone");
    // Otherwise the simulation tested nothing.
    assert!(all.written > 0, "{all:?}");
    assert!(seeds.end - seeds.start < 100 || all.refused > 0, "{all:?}");
}

#[test]
fn a_store_that_checks_no_fence_is_found_out() {
    let broken = (0..200).find_map(|seed| live(seed, false).broken).expect("nobody noticed");
    assert!(broken.contains("is written in epoch"), "{broken}");
}

#[test]
fn a_seed_tells_the_same_story_each_time() {
    let story = || format!("{:?}", live(7, true));
    assert_eq!(story(), story());
}
