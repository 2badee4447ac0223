//! Converts every field of every served kind between JSON and protobuf, in both directions.

use std::path::Path;

use super::{Options, directory};
use crate::{
    build,
    pass_list::{self, Coverage},
    run::{cargo, command, output, run as execute},
};

/// Runs the `pairs` example of `trireme-kinds`, which compares the JSON and protobuf fixtures.
pub(super) fn replay(records: &Path, options: &Options) -> anyhow::Result<()> {
    // Select all packages, so that the features match every other build.
    execute(cargo().args(["build", "--quiet", "--locked", "--workspace", "--example", "pairs"]))?;
    let pairs = build::Profile::Dev.directory().join("examples/pairs");
    let matched = output(command(pairs).arg(records.join("protobuf")))?;
    let matched = matched.lines().map(|name| (name.to_owned(), true)).collect();
    // It prints only the matches, and always compares every fixture.
    pass_list::check(&directory().join("protobuf.ledger"), &matched, Coverage::Complete, options.update)
}
