//! Applies `./examples` or the built-in example, or the manifests given with `--examples`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_inspect::manifests;
use trireme_lifecycle::{admin::AdminClient, converge::Startup, ready};

use super::apply::{self, Owner};
use crate::ui::terminal;

const WEB_EXAMPLE: &[u8] = include_bytes!("../../../examples/web.yaml");
/// How long an example Deployment may take to become available, including its image pulls.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(120);

/// The objects to apply.
#[derive(Default)]
pub(crate) struct Examples {
    objects: Vec<Value>,
    /// Whether they were only found in the current directory. They may have another purpose, and must not fail `up`.
    are_optional: bool,
}

impl Examples {
    /// In a partial cluster Deployments may never become available, so only a full one waits for them.
    pub(super) async fn apply(&self, api: &AdminClient, startup: &Startup, started: &[&str]) -> anyhow::Result<()> {
        let is_full_cluster = startup.is_full_cluster() && startup.spec.components.can_run_examples();
        let processes = startup.state.processes();
        let applied = async {
            for (name, path) in apply::all(api, &self.objects, Owner::User).await?.iter().filter(|_| is_full_cluster) {
                let check = async || apply::check_available(api, path).await;
                startup
                    .progress
                    .step_async(name, ready::poll_until(name, started, &processes, ROLLOUT_TIMEOUT, check))
                    .await?;
            }
            anyhow::Ok(())
        };
        match applied.await {
            Err(error) if self.are_optional => {
                startup.progress.line(&format!("warning: ./examples: {error:#}"));
                Ok(())
            }
            result => result,
        }
    }
}

/// Loads the objects to apply. `specified` is the value of `--examples`. Without it, objects are applied only on the first
/// full start, so that later changes to them are preserved.
pub(crate) fn load(specified: Option<&Option<PathBuf>>, is_first_start: bool) -> anyhow::Result<Examples> {
    load_from(Path::new("examples"), specified, is_first_start)
}

fn load_from(local: &Path, specified: Option<&Option<PathBuf>>, is_first_start: bool) -> anyhow::Result<Examples> {
    let builtin = || manifests::parse("examples/web.yaml", WEB_EXAMPLE);
    let objects = match specified {
        Some(Some(path)) => read(path).context("--examples")?,
        Some(None) if local.is_dir() => read(local).context("--examples")?,
        None if !is_first_start => return Ok(Examples::default()),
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
    use crate::up::apply::display_name;

    #[test]
    fn the_example_is_applied_once_and_later_only_on_request() {
        let names = |specified, is_first_start| {
            load(specified, is_first_start).unwrap().objects.iter().map(display_name).collect::<Vec<_>>()
        };
        assert_eq!(names(None, true), ["deployment/web", "service/web"]);
        assert_eq!(names(Some(&None), false), ["deployment/web", "service/web"]);
        assert!(names(None, false).is_empty());
    }

    #[test]
    fn a_first_start_prefers_usable_local_examples() {
        let local = tempfile::tempdir().unwrap();
        let first = |manifest: &str| {
            std::fs::write(local.path().join("a.yaml"), manifest).unwrap();
            let examples = load_from(local.path(), None, true).unwrap();
            (display_name(&examples.objects[0]), examples.are_optional)
        };
        assert_eq!(first("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}"), ("configmap/a".to_owned(), true));
        assert!(load_from(local.path(), None, false).unwrap().objects.is_empty());
        assert_eq!(first("["), ("deployment/web".to_owned(), false));
    }

    #[test]
    fn manifests_that_cannot_be_applied_are_rejected_up_front() {
        let directory = tempfile::tempdir().unwrap();
        let specified = Some(directory.path().to_owned());
        assert!(load(Some(&specified), true).is_err());
        for (metadata, is_valid) in [("{}", false), ("{name: a, annotations: 1}", false), ("{name: a}", true)] {
            let manifest = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {metadata}\n");
            std::fs::write(directory.path().join("a.yaml"), manifest).unwrap();
            assert_eq!(load(Some(&specified), true).is_ok(), is_valid, "{metadata}");
        }
    }
}
