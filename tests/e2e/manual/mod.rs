//! Runs the shell blocks of the README, the start pages and three guides on this host. `tests/pages` reads them.

mod backup;
mod history;
mod load;
mod shells;
mod start;
mod test_clusters;

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, Options, trireme_binary};

use crate::pages::{
    self, CHECKOUT, Shell,
    index::{EXCEPTIONS, PAGES, TESTS},
};

#[test]
fn every_shell_block_has_a_test() -> anyhow::Result<()> {
    let mut missing = Vec::new();

    for page in checked_pages()? {
        let tested = TESTS.iter().filter(|test| test.page == page).flat_map(|test| test.blocks);
        let excepted = EXCEPTIONS.iter().filter(|exception| exception.page == page);
        let starts = Vec::from_iter(tested.chain(excepted.flat_map(|exception| exception.blocks)));

        // An entry must not cover a second block, nor outlive its own.
        for start in &starts {
            pages::find(&page, start)?;
        }

        for block in pages::read(&page)? {
            if !starts.iter().any(|start| block.starts_with(start)) {
                missing.push(format!("{page}: {}", block.steps.first().context("an empty block")?.command));
            }
        }
    }
    ensure!(missing.is_empty(), "add these blocks to tests/pages/index.rs:\n{}", missing.join("\n"));

    for test in TESTS {
        let source = fs::read_to_string(Path::new(CHECKOUT).join("tests").join(test.file)).context(test.file)?;
        for text in [format!("fn {}()", test.name), format!("blocks_of(\"{}\")", test.name)] {
            ensure!(source.contains(&text), "tests/{} does not contain `{text}`", test.file);
        }
    }

    Ok(())
}

/// An interactive zsh, which is the default on macOS, and cmd pass a comment to the command.
#[test]
fn no_first_command_ends_with_a_comment() -> anyhow::Result<()> {
    for page in checked_pages()?.iter().filter(|page| !page.starts_with("docs/guides")) {
        for step in pages::read(page)?.iter().flat_map(|block| &block.steps) {
            assert_eq!(step.command, step.without_comment(), "{page}");
        }
    }
    Ok(())
}

fn checked_pages() -> anyhow::Result<Vec<String>> {
    let mut pages = Vec::from(PAGES.map(str::to_owned));

    for entry in fs::read_dir(Path::new(CHECKOUT).join("docs/start"))? {
        // The tutorial's tests run whatever blocks it has.
        let name = entry?.file_name();
        if name != "tutorial.md" {
            pages.push(format!("docs/start/{}", name.display()));
        }
    }

    Ok(pages)
}

/// A root shell in an empty project, with `trireme` and kubectl in its PATH.
struct Project {
    shell: Shell,
    directory: PathBuf,
    /// Stops the cluster in `.trireme` and removes the files, also after a failure.
    cluster: Cluster,
}

impl Project {
    fn new() -> anyhow::Result<Self> {
        let cluster = Cluster::new(Options::default())?;
        let home = cluster.state().parent().context("no parent")?.to_owned();
        let directory = home.join("project");
        fs::create_dir(&directory)?;
        symlink(directory.join(".trireme"), cluster.state())?;

        let bin = home.join(".local/bin");
        fs::create_dir_all(&bin)?;
        symlink(trireme_binary()?, bin.join("trireme"))?;

        // Without a directory in its name, kubectl is in the PATH already.
        let kubectl = PathBuf::from(cluster.kubectl_command(&[]).get_program());
        if kubectl.is_absolute() {
            symlink(kubectl, bin.join("kubectl"))?;
        }

        // No variable of the developer's may select another cluster, or open a browser.
        let path = format!("{}:{}", bin.display(), env::var("PATH")?);
        let working_directory = directory.clone();
        let shell = Shell::new(&home.clone(), move || {
            let mut bash = Command::new("bash");
            bash.current_dir(&working_directory).env_clear().env("PATH", &path).env("HOME", &home);
            bash
        })?;

        // The machine may have no sudo. Trireme reads only this one of its variables.
        shell.run(r#"sudo() { SUDO_UID=$(stat --format %u .) "$@"; }"#)?;

        Ok(Self { shell, directory, cluster })
    }
}
