//! A careless operator runs random commands on four machines, while they fail in random ways.
//!
//! The same [`operator`] plays against a [`model`] of the machines and against [`real`] ones. It checks the
//! [`invariants`] after every step, and it can [`repair`] the cluster by following the advice that the commands print.
//! `TRIREME_SEEDS=7` or `TRIREME_SEEDS=0..500` chooses other sequences. On real processes a seed does not fix the
//! timing, so a failure prints the steps that led to it.
//!
//! The model replicates by copying, and calls the product's own functions for its decisions and its advice. The cluster
//! has an `api.address` and no Pods. A disk is rolled back only while the other machines have every write, because no
//! store can keep a write that too few disks have. Of two histories only the later may accept writes, unless `restore`
//! has called a copy separate or a rotation has parted them.

mod invariants;
mod known;
mod model;
mod operator;
mod real;
mod repair;
mod world;

use std::ops::Range;

use anyhow::Context as _;

use self::{model::Model, operator::Operator, real::Real, world::World};
use crate::lan::Lan;

fn seeds(default: Range<u64>) -> anyhow::Result<Range<u64>> {
    let Ok(text) = std::env::var("TRIREME_SEEDS") else { return Ok(default) };
    let parse = |number: &str| number.parse::<u64>().context("TRIREME_SEEDS");
    match text.split_once("..") {
        Some((first, end)) => Ok(parse(first)?..parse(end)?),
        None => parse(&text).map(|seed| seed..seed + 1),
    }
}

/// Adds the steps so far to an error.
fn explain<W: World>(operator: &Operator<W>, seed: u64, result: anyhow::Result<()>) -> anyhow::Result<()> {
    result.with_context(|| format!("seed {seed}:\n  {}", operator.steps.join("\n  ")))
}

fn play_known_sequences<W: World>(create: impl Fn() -> anyhow::Result<W>) -> anyhow::Result<()> {
    for sequence in known::sequences() {
        let mut operator = Operator::new(create()?, 0);
        let result = operator.up().and_then(|()| sequence(&mut operator)).and_then(|()| operator.repair());
        explain(&operator, 0, result)?;
    }
    Ok(())
}

#[test]
fn known_sequences_leave_one_cluster_in_the_model() -> anyhow::Result<()> {
    play_known_sequences(|| Ok(Model::default()))
}

#[test]
fn known_sequences_leave_one_real_cluster() -> anyhow::Result<()> {
    let lan = Lan::new()?;
    play_known_sequences(|| Real::new(&lan))
}

/// The model can be copied, so the repair is tried after every step, and the sequence continues without it.
#[test]
fn no_sequence_breaks_the_model() -> anyhow::Result<()> {
    for seed in seeds(0..200)? {
        let mut operator = Operator::new(Model::default(), seed);
        let result = operator.create_cluster();
        explain(&operator, seed, result)?;
        for _ in 0..30 {
            let result = operator.step();
            explain(&operator, seed, result)?;
            let mut copy = operator.clone();
            let result = copy.repair();
            explain(&copy, seed, result)?;
        }
    }
    Ok(())
}

#[test]
#[allow(clippy::print_stderr, reason = "it runs for an hour")]
fn no_sequence_breaks_real_machines() -> anyhow::Result<()> {
    let lan = Lan::new()?;
    for seed in seeds(0..20)? {
        let mut operator = Operator::new(Real::new(&lan)?, seed);
        let result = operator.create_cluster();
        let result = result.and_then(|()| (0..6).try_for_each(|_| operator.step())).and_then(|()| operator.repair());
        explain(&operator, seed, result)?;
        eprintln!("seed {seed} passed: {}", operator.steps.join("; "));
    }
    Ok(())
}
