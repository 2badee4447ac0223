//! Checks that the API server's fast path for replicas has stored the same bytes as its ordinary path would have.

use std::fs;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

/// The file to which the API server appends a line of JSON for each Pod that it has compared.
pub(super) struct Report(tempfile::NamedTempFile);

/// Whether a run must store some Pod from its template's text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replicas {
    Required,
    Optional,
}

impl Report {
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self(tempfile::NamedTempFile::new()?))
    }

    /// The flag of `trireme up` that turns the comparison on.
    pub(super) fn flag(&self) -> String {
        format!("--set=apiserver.fast-path-report={}", self.0.path().display())
    }

    /// Fails if any Pod has differed, whether or not the case that created it has passed.
    pub(super) fn check(&self, name: &str, replicas: Replicas) -> anyhow::Result<()> {
        let text = fs::read_to_string(self.0.path())?;
        let lines = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>();
        let lines = lines.context("failed to parse the API server's fast path report")?;

        let differing: Vec<_> = lines.iter().filter(|line| !line["difference"].is_null()).collect();
        if let Some(first) = differing.first() {
            let difference = first["difference"].as_str().unwrap_or_default();
            bail!(
                "{name}: the fast path differs for {} Pods, first for {}: {difference}",
                differing.len(),
                first["pod"]
            );
        }

        let from_text = lines.iter().filter(|line| line["shortcut"] == "text").count();
        println!("{name}: compared {} Pods with the ordinary path, {from_text} from a template's text", lines.len());
        ensure!(from_text > 0 || replicas == Replicas::Optional, "{name}: no Pod was stored from its template's text");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(lines: &[&str], replicas: Replicas) -> anyhow::Result<()> {
        let report = Report::new()?;
        fs::write(report.0.path(), lines.join("\n"))?;
        report.check("test", replicas)
    }

    #[test]
    fn a_difference_or_an_unused_fast_path_fails_the_run() {
        let decoding = r#"{"pod": "a/b", "shortcut": "decoding", "difference": null}"#;
        let text = r#"{"pod": "a/c", "shortcut": "text", "difference": null}"#;
        let different = r#"{"pod": "a/d", "shortcut": "text", "difference": "other bytes"}"#;

        assert!(check(&[], Replicas::Optional).is_ok());
        assert!(check(&[decoding, text], Replicas::Required).is_ok());
        assert!(check(&[decoding], Replicas::Required).is_err());
        assert!(check(&[different, text], Replicas::Optional).is_err());
    }
}
