//! The test binaries that the build has reported. Suites use this list and do not call cargo, whose lock clippy may hold.

use std::{
    cmp::Reverse,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use serde_json::Value;

use crate::run::{command, output};

static BINARIES: OnceLock<Vec<Binary>> = OnceLock::new();

pub(super) struct Binary {
    pub(super) package: String,
    /// The name of cargo's target, such as `e2e`.
    pub(super) target: String,
    pub(super) is_integration: bool,
    pub(super) path: PathBuf,
    /// The package's directory.
    pub(super) directory: PathBuf,
}

/// Remembers the test binaries in cargo's JSON messages.
pub(super) fn remember(messages: &str) {
    let messages = messages.lines().filter_map(|line| serde_json::from_str(line).ok());
    let mut binaries = Vec::from_iter(messages.filter_map(|message| Binary::parse(&message)));

    // The longest tests tend to be in these, and should start first.
    binaries.sort_by_key(|binary| Reverse((binary.is_integration, binary.path.metadata().map_or(0, |it| it.len()))));
    BINARIES.get_or_init(|| binaries);
}

/// Empty if no tests were built.
pub(super) fn all() -> &'static [Binary] {
    BINARIES.get().map_or(&[], Vec::as_slice)
}

impl Binary {
    /// Returns `None` for a message about anything but a test binary.
    pub(super) fn parse(message: &Value) -> Option<Self> {
        if message["profile"]["test"] != true {
            return None;
        }

        let directory = Path::new(message["manifest_path"].as_str()?).parent()?;
        // An ID ends in `DIRECTORY#NAME@VERSION`, or in `NAME#VERSION` if the directory has the package's name.
        let (url, fragment) = message["package_id"].as_str()?.rsplit_once('#')?;
        let package = fragment.split_once('@').map(|(name, _)| name).or(url.rsplit('/').next())?;
        Some(Self {
            package: package.to_owned(),
            target: message["target"]["name"].as_str()?.to_owned(),
            is_integration: message["target"]["kind"][0] == "test",
            path: message["executable"].as_str()?.into(),
            directory: directory.to_owned(),
        })
    }

    /// The name that nextest's reports use for an integration test.
    pub(super) fn id(&self) -> String {
        format!("{}::{}", self.package, self.target)
    }

    /// The names of its tests, including the ignored ones.
    pub(super) fn tests(&self) -> anyhow::Result<Vec<String>> {
        self.list(&[])
    }

    pub(super) fn ignored_tests(&self) -> anyhow::Result<Vec<String>> {
        self.list(&["--ignored"])
    }

    fn list(&self, flags: &[&str]) -> anyhow::Result<Vec<String>> {
        let list = output(command(&self.path).args(["--list", "--format=terse"]).args(flags))?;
        Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}
