//! Runs the commands of `docs/start/tutorial.md`, and compares the output that it shows. The end-to-end tests and the
//! Compose tests both include this module. `tests/pages` has the shell, and runs the other pages.
//!
//! An `sh` block that starts with a comment is only for the way of starting a cluster that the comment names. A block
//! without output runs once, and must succeed. A block that is followed by a `text` block is repeated until it prints
//! those lines in their order, because the cluster may not have reacted yet.

use std::{process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use trireme_testkit::poll;

use crate::pages::Shell;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/start/tutorial.md");
const WAYS: [&str; 2] = ["# With Docker Compose\n", "# On a Linux host\n"];
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(120);

/// The sections that wait for minutes.
pub(crate) const SLOW_SECTIONS: [&str; 2] = ["Lose a store member, and then the quorum", "Lose a node"];

struct Step<'a> {
    commands: &'a str,
    output: Option<&'a str>,
}

fn steps<'a>(page: &'a str, way: &str, skipped: &[&str]) -> anyhow::Result<Vec<Step<'a>>> {
    for title in skipped {
        ensure!(page.contains(&format!("\n## {title}\n")), "the tutorial has no section {title:?}");
    }
    let selected = page.split("\n## ").filter(|section| !skipped.contains(&section.lines().next().unwrap_or_default()));
    let mut steps = Vec::new();
    for block in selected.flat_map(|section| section.split("```").skip(1).step_by(2)) {
        match block.split_once('\n') {
            Some(("sh", commands)) => steps.push(Step { commands, output: None }),
            Some(("text", output)) => steps.last_mut().context("output without a command")?.output = Some(output),
            _ => anyhow::bail!("a block is neither sh nor text: {block}"),
        }
    }
    let own = WAYS.into_iter().find(|comment| comment.contains(way)).context("unknown way")?;
    steps.retain(|step| step.commands.starts_with(own) || !WAYS.iter().any(|other| step.commands.starts_with(other)));
    Ok(steps)
}

/// Runs the tutorial for `way`, which is "Compose" or "host", without the `skipped` sections. `bash` prepares a shell
/// in the working directory, and `prelude` runs first.
pub(crate) fn run(
    way: &str,
    skipped: &[&str],
    prelude: &str,
    bash: impl Fn() -> Command + 'static,
) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let shell = Shell::new(directory.path(), bash)?;
    shell.run(prelude)?;

    let page = std::fs::read_to_string(PAGE).context(PAGE)?;
    for Step { commands, output } in steps(&page, way, skipped)? {
        if let Some(expected) = output {
            poll::until(commands, OUTPUT_TIMEOUT, || shell.compare(expected, &shell.execute("", commands)?.stdout))?;
        } else {
            let result = shell.execute("-e", commands)?;
            ensure!(result.code == 0, "these commands failed:\n{commands}\n{}", result.stdout);
        }
    }

    Ok(())
}
