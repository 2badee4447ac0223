//! `cargo xtask book`: renders docs/ with mdBook, and checks its links.
//!
//! The pages are written for GitHub, where they can link to any file of the repository. The book has only docs/, so
//! mdBook reads a copy in which those links are rewritten.

mod links;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use self::links::Format;
use crate::{paths, run::command, tools::Tool};

/// The pages outside docs/ whose links are checked too.
const OTHER_PAGES: [&str; 4] = ["README.md", "CONTRIBUTING.md", "SECURITY.md", "helm/trireme/README.md"];

/// The command line.
#[derive(clap::Args, Default)]
pub(crate) struct Options {
    /// Where the repository's files can be viewed, such as `https://github.com/OWNER/NAME/blob/main`. Without it, a link
    /// to a file outside docs/ becomes that file's path.
    #[arg(long, value_name = "URL")]
    source_url: Option<String>,
}

/// Builds and checks the book, and returns its first page.
pub(crate) fn build(options: &Options) -> anyhow::Result<PathBuf> {
    Tool::MDBOOK.ensure()?;
    let root = paths::root();
    let output = std::path::absolute(paths::target())?.join("book");
    let source = output.join("src");
    let html = output.join("html");
    if output.exists() {
        fs::remove_dir_all(&output).with_context(|| output.display().to_string())?;
    }
    copy_docs(&source, options.source_url.as_deref())?;

    let mut mdbook = command(paths::tool("mdbook"));
    mdbook.args(["build", "--dest-dir"]).arg(&html).env("MDBOOK_BOOK__SRC", &source).env("MDBOOK_LOG", "warn");
    let result = mdbook.output().context("cannot run mdbook")?;
    let warnings = String::from_utf8_lossy(&result.stderr);
    ensure!(result.status.success(), "mdbook: {}\n{warnings}", result.status);

    let mut pages = files(&root.join("docs"))?;
    pages.retain(|file| Format::of(file) == Some(Format::Markdown));
    let mut problems = Vec::from_iter(warnings.lines().map(str::to_owned));
    problems.extend(unlisted(&pages, &html));
    pages.extend(OTHER_PAGES.map(|page| root.join(page)));
    // GitHub and mdBook derive anchors differently, so both forms are checked.
    pages.extend(files(&html)?);
    for page in pages {
        problems.extend(broken_links(&page)?);
    }
    ensure!(problems.is_empty(), "the book has problems:\n{}", problems.join("\n"));
    Ok(html.join("index.html"))
}

fn copy_docs(destination: &Path, source_url: Option<&str>) -> anyhow::Result<()> {
    let root = paths::root();
    for file in files(&root.join("docs"))? {
        let copy = destination.join(file.strip_prefix(root.join("docs"))?);
        copy.parent().map(fs::create_dir_all).transpose()?;
        if Format::of(&file) == Some(Format::Markdown) {
            fs::write(copy, links::rewrite_outside_docs(&read(&file)?, file.strip_prefix(&root)?, source_url))?;
        } else {
            fs::copy(&file, copy)?;
        }
    }
    Ok(())
}

/// Reports each page that mdBook has not rendered.
fn unlisted(pages: &[PathBuf], html: &Path) -> Vec<String> {
    let docs = paths::root().join("docs");
    let pages = pages.iter().filter_map(|page| page.strip_prefix(&docs).ok());
    let missing =
        pages.filter(|page| !page.ends_with("SUMMARY.md") && !html.join(page).with_extension("html").exists());
    missing.map(|page| format!("docs/{} is not in docs/SUMMARY.md", page.display())).collect()
}

fn broken_links(page: &Path) -> anyhow::Result<Vec<String>> {
    let Some(format) = Format::of(page) else { return Ok(Vec::new()) };
    let mut broken = Vec::new();
    for link in format.relative_links(&read(page)?) {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if path.is_empty() { page.to_owned() } else { page.with_file_name(path) };
        let problem = match Format::of(&target) {
            _ if !target.exists() => "no such file",
            _ if format == Format::Html && target.is_dir() => "a directory is no page of the book",
            Some(format) if !anchor.is_empty() && !format.has_anchor(&read(&target)?, anchor) => "no such anchor",
            _ => continue,
        };
        broken.push(format!("{}: {link}: {problem}", page.display()));
    }
    Ok(broken)
}

fn read(file: &Path) -> anyhow::Result<String> {
    fs::read_to_string(file).with_context(|| file.display().to_string())
}

/// The files below a directory, sorted.
fn files(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() { found.extend(files(&path)?) } else { found.push(path) }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_and_anchors_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let problems = |name: &str, text: &str| {
            let page = directory.path().join(name);
            fs::write(&page, text).unwrap();
            Vec::from_iter(broken_links(&page).unwrap().iter().map(|line| line.split_once(": ").unwrap().1.to_owned()))
        };
        let markdown = problems("a.md", "# Title\n[a](#title) [b](a.md#other) [c](b.md) [d](./) [e](https://e.test/)");
        assert_eq!(markdown, ["a.md#other: no such anchor", "b.md: no such file"]);
        let html = problems("a.html", r##"<h1 id="title"><a href="#title"><a href="#other"><img src="./">"##);
        assert_eq!(html, ["#other: no such anchor", "./: a directory is no page of the book"]);
    }
}
