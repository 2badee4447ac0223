//! Applies `./examples` or the built-in example, or the manifests given with `--examples`.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_inspect::manifests;

use super::{apply, options::Options};
use crate::terminal;

const WEB_EXAMPLE: &[u8] = include_bytes!("../../../examples/web.yaml");

/// The objects to apply.
#[derive(Default)]
pub(super) struct Examples {
    pub(super) objects: Vec<Value>,
    /// Whether they were only found in the current directory. They may have another purpose, and must not fail `up`.
    pub(super) are_optional: bool,
}

/// Loads the objects to apply. By default that happens only on the first full start, so that later changes to them are
/// preserved.
pub(super) fn load(options: &Options, is_first_start: bool) -> anyhow::Result<Examples> {
    load_from(Path::new("examples"), options, is_first_start)
}

fn load_from(local: &Path, options: &Options, is_first_start: bool) -> anyhow::Result<Examples> {
    let has_api = options.allows("apiserver");
    ensure!(options.examples.is_none() || has_api, "--examples needs the API server; add it to --only");
    let builtin = || manifests::parse("examples/web.yaml", WEB_EXAMPLE);
    let objects = match &options.examples {
        Some(Some(path)) => read(path).context("--examples")?,
        Some(None) if local.is_dir() => read(local).context("--examples")?,
        None if options.no_examples || !is_first_start => return Ok(Examples::default()),
        None if local.is_dir() => match read(local) {
            Ok(objects) => return Ok(Examples { objects, are_optional: true }),
            Err(error) => {
                let error = terminal::sanitize(&format!("{error:#}"));
                eprintln!("warning: applying the built-in example instead of ./examples: {error}");
                builtin()?
            }
        },
        _ => builtin()?,
    };
    Ok(Examples { objects, are_optional: false })
}

fn read(path: &Path) -> anyhow::Result<Vec<Value>> {
    let objects = apply::read(path)?;
    ensure!(!objects.is_empty(), "the manifests contain no objects");
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::up::{apply::display_name, options::options};

    #[test]
    fn the_example_is_applied_once_and_later_only_on_request() {
        let names = |args: &[&str], is_first_start| {
            load(&options(args), is_first_start).unwrap().objects.iter().map(display_name).collect::<Vec<_>>()
        };
        assert_eq!(names(&[], true), ["deployment/web", "service/web"]);
        assert_eq!(names(&["--examples"], false), ["deployment/web", "service/web"]);
        assert!(names(&[], false).is_empty());
        assert!(names(&["--no-examples"], true).is_empty());
    }

    #[test]
    fn a_first_start_prefers_usable_local_examples() {
        let local = tempfile::tempdir().unwrap();
        let first = |manifest: &str| {
            std::fs::write(local.path().join("a.yaml"), manifest).unwrap();
            let examples = load_from(local.path(), &options(&[]), true).unwrap();
            (display_name(&examples.objects[0]), examples.are_optional)
        };
        assert_eq!(first("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}"), ("configmap/a".to_owned(), true));
        assert!(load_from(local.path(), &options(&[]), false).unwrap().objects.is_empty());
        assert_eq!(first("["), ("deployment/web".to_owned(), false));
    }

    #[test]
    fn manifests_that_cannot_be_applied_are_rejected_up_front() {
        assert!(load(&options(&["--examples", "--only=store"]), false).is_err());
        let directory = tempfile::tempdir().unwrap();
        let options = options(&[&format!("--examples={}", directory.path().display())]);
        assert!(load(&options, true).is_err());
        for (metadata, is_valid) in [("{}", false), ("{name: a, annotations: 1}", false), ("{name: a}", true)] {
            let manifest = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {metadata}\n");
            std::fs::write(directory.path().join("a.yaml"), manifest).unwrap();
            assert_eq!(load(&options, true).is_ok(), is_valid, "{metadata}");
        }
    }
}
