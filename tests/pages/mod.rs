//! Reads shell blocks from the pages of the manual, and runs them as a reader would paste them.
//!
//! A test gets its blocks from [`blocks_of`], and runs them in a [`Shell`]. It may set up what the page tells the reader
//! to have, but it never changes a command. [`index`] assigns each block to a test.
#![allow(dead_code, reason = "each test binary includes this module, and uses a part of it")]

pub(crate) mod index;
pub(crate) mod output;
mod shell;

use std::{fs, path::Path};

use anyhow::{Context as _, anyhow, bail};

pub(crate) use shell::Shell;

/// The root of the repository.
pub(crate) const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The languages of the blocks that have no shell commands. Any other is an error, so that no block is overlooked.
const OTHER_LANGUAGES: [&str; 5] = ["go", "json", "python", "text", "yaml"];

/// An `sh` or `console` block.
#[derive(Debug, Clone)]
pub(crate) struct Block {
    pub(crate) steps: Vec<Step>,
}

/// One command of a block.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    pub(crate) command: String,
    /// The lines that follow the command in a `console` block.
    pub(crate) output: Vec<String>,
}

impl Block {
    fn parse(lines: &[&str], prompt: &str) -> anyhow::Result<Self> {
        let mut steps: Vec<Step> = Vec::new();

        for line in lines {
            if let Some(step) = steps.last_mut()
                && step.is_unfinished()
            {
                step.command.extend(["\n", line]);
            } else if let Some(command) = line.strip_prefix(prompt) {
                steps.push(Step { command: command.to_owned(), output: Vec::new() });
            } else {
                steps.last_mut().context("output without a command")?.output.push((*line).to_owned());
            }
        }

        Ok(Self { steps })
    }

    /// Whether the first command starts with this text.
    pub(crate) fn starts_with(&self, text: &str) -> bool {
        self.steps.first().is_some_and(|step| step.command.starts_with(text))
    }

    /// The steps, for a test that does something between them.
    pub(crate) fn into_steps<const N: usize>(self) -> anyhow::Result<[Step; N]> {
        self.steps.try_into().map_err(|steps| anyhow!("the test expects {N} commands in this block: {steps:#?}"))
    }
}

impl Step {
    /// The command without the comment at its end.
    pub(crate) fn without_comment(&self) -> &str {
        match self.command.split_once(" # ") {
            Some((command, _comment)) => command.trim_end(),
            None => &self.command,
        }
    }

    /// Whether the command continues on the next line, after a backslash or within single quotes.
    fn is_unfinished(&self) -> bool {
        let command = self.without_comment();
        command.ends_with('\\') || command.matches('\'').count() % 2 == 1
    }
}

/// The shell blocks of a page, whose path is relative to the checkout.
pub(crate) fn read(page: &str) -> anyhow::Result<Vec<Block>> {
    let text = fs::read_to_string(Path::new(CHECKOUT).join(page)).with_context(|| page.to_owned())?;
    let mut lines = text.lines();
    let mut blocks = Vec::new();

    while let Some(line) = lines.next() {
        let Some((indent, language)) = line.split_once("```") else { continue };

        // A block in a list is indented.
        let body = lines.by_ref().take_while(|line| line.trim() != "```");
        let body = Vec::from_iter(body.map(|line| line.strip_prefix(indent).unwrap_or(line)));

        match language {
            "sh" => blocks.push(Block::parse(&body, "")?),
            "console" => blocks.push(Block::parse(&body, "$ ")?),
            _ if OTHER_LANGUAGES.contains(&language) => {}
            _ => bail!("{page} has a block in the unknown language {language:?}"),
        }
    }

    Ok(blocks)
}

/// The one block of a page that starts with this text.
pub(crate) fn find(page: &str, start: &str) -> anyhow::Result<Block> {
    let mut blocks = read(page)?;
    blocks.retain(|block| block.starts_with(start));

    match <[Block; 1]>::try_from(blocks) {
        Ok([block]) => Ok(block),
        Err(blocks) => bail!("{page} has {} blocks that start with `{start}`", blocks.len()),
    }
}

/// The blocks that [`index::TESTS`] assigns to a test. They come as an array, so that the compiler reports a block that
/// the test does not use.
pub(crate) fn blocks_of<const N: usize>(name: &str) -> anyhow::Result<[Block; N]> {
    let mut blocks = Vec::new();
    for test in index::TESTS.iter().filter(|test| test.name == name) {
        for start in test.blocks {
            blocks.push(find(test.page, start)?);
        }
    }

    blocks.try_into().map_err(|blocks: Vec<_>| anyhow!("{name} takes {N} blocks, but the index has {}", blocks.len()))
}
