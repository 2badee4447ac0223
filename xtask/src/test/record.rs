//! What each suite cost when it passed, and with which inputs.
//!
//! `tests/suites.tsv` is committed, so a clone without history or a cache knows which suites have changed. The passes on
//! this machine go to a file of the same format in the target directory, until `cargo xtask test --record` copies them.

use std::{
    collections::BTreeMap,
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};

use crate::paths;

const HEADER: &str = "# Written by `cargo xtask test --record`: suite, budget in CPU seconds, digest of the inputs\n";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Pass {
    pub(super) cpu: Option<Duration>,
    pub(super) inputs: Option<u64>,
}

/// The last pass of each suite, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Record(BTreeMap<String, Pass>);

pub(super) fn committed_file() -> PathBuf {
    paths::root().join("tests/suites.tsv")
}

pub(super) fn local_file() -> PathBuf {
    paths::target().join("suites.tsv")
}

/// Copies this machine's passes into the committed file.
pub(super) fn commit() -> anyhow::Result<()> {
    let local = Record::read(&local_file())?;
    ensure!(!local.0.is_empty(), "no suite has passed with the target directory {}", paths::target().display());
    Record::update(&committed_file(), local.0)?;
    println!("updated {}", committed_file().display());
    Ok(())
}

impl Record {
    pub(super) fn read(file: &Path) -> anyhow::Result<Self> {
        let text = match fs::read_to_string(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.with_context(|| file.display().to_string())?,
        };
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let entries =
            lines.map(|line| parse(line).with_context(|| format!("{}: invalid line {line:?}", file.display())));
        entries.collect::<anyhow::Result<_>>().map(Self)
    }

    pub(super) fn get(&self, name: &str) -> Pass {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// A pass without a CPU time keeps the earlier one.
    pub(super) fn update(file: &Path, passes: impl IntoIterator<Item = (String, Pass)>) -> anyhow::Result<()> {
        let mut record = Self::read(file)?;
        for (name, pass) in passes {
            let cpu = pass.cpu.or(record.get(&name).cpu);
            record.0.insert(name, Pass { cpu, ..pass });
        }
        let lines = record.0.iter().map(|(name, pass)| {
            let cpu = pass.cpu.map_or_else(|| "-".to_owned(), |cpu| cpu.as_secs().to_string());
            let inputs = pass.inputs.map_or_else(|| "-".to_owned(), |digest| format!("{digest:016x}"));
            format!("{name}\t{cpu}\t{inputs}\n")
        });
        fs::write(file, HEADER.to_owned() + &String::from_iter(lines)).with_context(|| file.display().to_string())
    }
}

fn parse(line: &str) -> Option<(String, Pass)> {
    let [name, cpu, inputs] = Vec::from_iter(line.split('\t')).try_into().ok()?;
    let number = |text, radix| (text != "-").then(|| u64::from_str_radix(text, radix)).transpose().ok();
    Some((name.to_owned(), Pass { cpu: number(cpu, 10)?.map(Duration::from_secs), inputs: number(inputs, 16)? }))
}

/// A digest of the names and contents of those `files` that are below one of the `inputs`. A new toolchain may change
/// the hash function, and every suite then runs once.
pub(super) fn digest(root: &Path, files: &[PathBuf], inputs: &[&str]) -> anyhow::Result<u64> {
    let mut hasher = DefaultHasher::new();
    for input in inputs {
        let files = Vec::from_iter(files.iter().filter(|file| file.starts_with(input)));
        ensure!(!files.is_empty(), "{input} is the input of a suite, but does not exist");
        for file in files {
            file.as_os_str().hash(&mut hasher);
            fs::read(root.join(file)).with_context(|| file.display().to_string())?.hash(&mut hasher);
        }
    }
    Ok(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_keeps_the_other_suites_and_an_earlier_cpu_time() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("suites.tsv");
        let cpu = Some(Duration::from_secs(7));
        Record::update(&file, ["a", "b"].map(|name| (name.to_owned(), Pass { cpu, inputs: None }))).unwrap();
        Record::update(&file, [("b".to_owned(), Pass { cpu: None, inputs: Some(u64::MAX) })]).unwrap();
        let record = Record::read(&file).unwrap();
        assert_eq!(record.get("a"), Pass { cpu, inputs: None });
        assert_eq!(record.get("b"), Pass { cpu, inputs: Some(u64::MAX) });
        fs::write(&file, "<<<<<<< HEAD\n").unwrap();
        assert!(Record::read(&file).unwrap_err().to_string().contains("invalid line"));
    }

    #[test]
    fn a_digest_follows_the_names_and_contents_of_its_inputs_alone() {
        let of = |files: &[(&str, &str)]| {
            let root = tempfile::tempdir().unwrap();
            fs::create_dir(root.path().join("in")).unwrap();
            files.iter().for_each(|(name, text)| fs::write(root.path().join(name), text).unwrap());
            digest(root.path(), &Vec::from_iter(files.iter().map(|(name, _)| name.into())), &["in"]).ok()
        };
        let original = of(&[("in/a", "1")]);
        assert_eq!(of(&[("in/a", "1"), ("index", "2")]), original);
        for changed in [&[("in/a", "2")][..], &[("in/b", "1")], &[("in/a", "1"), ("in/b", "")]] {
            assert_ne!(of(changed), original, "{changed:?}");
        }
        assert_eq!(of(&[("renamed", "1")]), None);
    }
}
