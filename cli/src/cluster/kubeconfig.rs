//! `trireme kubeconfig`: prints the administrator's kubeconfig, or merges it into the user's.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use serde_json::json;
use trireme_machine::state::{STATE_DIR, StateDir};
use trireme_machinery::codec::yaml;

use crate::ui::{
    kubeconfig::{entries::Entries, file, kubectl_files},
    state_dir::{self, StateDirArg},
    terminal,
};

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Add the cluster to $KUBECONFIG or ~/.kube/config, and make it the current context.
    #[arg(long)]
    merge: bool,
    /// Name of the context, cluster and user.
    #[arg(long, default_value = "trireme", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Address of the API server, such as a container's published port.
    #[arg(long, value_name = "URL", value_parser = parse_server)]
    server: Option<String>,
}

fn parse_server(text: &str) -> Result<String, &'static str> {
    let is_valid = text.parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https"));
    is_valid.then(|| text.to_owned()).ok_or("expected https://HOST:PORT")
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let name = &options.name;
    let directory = options.state_dir.or_current();
    let absent = || format!("no cluster in {}; create one with `trireme up`, or pass --state-dir", directory.display());
    let state = StateDir::existing(&directory).with_context(absent)?;
    let source = file::read(&state.kubeconfig()).or_else(|error| state_dir::check_access(&directory).and(Err(error)));
    let source = source?.with_context(absent)?;
    let entries = Entries::new(&source, name, options.server.as_deref(), state.root())?;
    if !options.merge {
        return terminal::line(yaml::write(&entries.document()).trim_end());
    }
    let (path, previous) = merge(&entries, &kubectl_files()?, &state.kubeconfig())?;
    let previous = previous.filter(|previous| previous != name).map(|previous| format!("; it was {previous:?}"));
    let message =
        format!("Updated {}. The current context is {name:?}{}.", path.display(), previous.unwrap_or_default());
    terminal::line(terminal::sanitize(&message))
}

/// Returns the file that has the entries, and the previous current context. As with kubectl, existing entries change in
/// their file. New ones and the current context go to the first file that exists, or else to the last.
fn merge(entries: &Entries, files: &[PathBuf], source: &Path) -> anyhow::Result<(PathBuf, Option<String>)> {
    let mut existing = Vec::new();
    for path in files {
        ensure!(
            fs::canonicalize(path).ok().as_deref() != Some(source),
            "KUBECONFIG names the cluster's own kubeconfig; unset it to merge into ~/.kube/config"
        );
        if let Some(document) = file::read(path)? {
            let has_entries = entries.find_in(&document).with_context(|| path.display().to_string())?;
            existing.push((path, document, has_entries));
        }
    }
    let contexts = existing.iter().filter_map(|(_, document, _)| document["current-context"].as_str());
    let previous = contexts.into_iter().find(|context| !context.is_empty()).map(str::to_owned);
    let first = existing.first().map(|(path, ..)| *path).or(files.last()).context("there is no kubeconfig")?;
    let target = existing.iter().find(|(.., has_entries)| *has_entries).map_or(first, |(path, ..)| path);
    let select = |document: &mut serde_json::Value| document["current-context"] = json!(entries.name);
    file::update(target, |document| {
        entries.insert_into(document)?;
        if target == first {
            select(document);
        }
        Ok(())
    })?;
    if target != first {
        file::update(first, |document| {
            select(document);
            Ok(())
        })?;
    }
    Ok((target.clone(), previous))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};

    use super::*;

    const OTHER: &str =
        "{current-context: prod, x-team: a, contexts: [{name: prod, context: {cluster: p, x-note: 1}}]}";

    fn source(token: &str) -> serde_json::Value {
        json!({
            "clusters": [{"name": "trireme", "cluster": {"server": "https://a", "certificate-authority-data": token}}],
            "users": [{"name": "admin", "user": {"token": token}}],
            "contexts": [{"name": "trireme", "context": {"cluster": "trireme", "user": "admin"}}],
        })
    }

    fn merge_from(state_dir: &str, token: &str, files: &[&PathBuf]) -> anyhow::Result<(PathBuf, Option<String>)> {
        let entries = Entries::new(&source(token), "trireme", None, state_dir.as_ref())?;
        merge(&entries, &Vec::from_iter(files.iter().copied().cloned()), "/absent".as_ref())
    }

    #[test]
    fn other_contexts_unknown_fields_the_mode_and_a_symlink_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let [real, link] = ["real", "link"].map(|name| dir.path().join(name));
        fs::write(&real, OTHER).unwrap();
        fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).unwrap();
        symlink("real", &link).unwrap();
        assert_eq!(merge_from("/a", "one", &[&link]).unwrap().1.as_deref(), Some("prod"));
        let merged = file::read(&real).unwrap().unwrap();
        assert_eq!((&merged["x-team"], &merged["current-context"]), (&json!("a"), &json!("trireme")));
        assert_eq!(merged["contexts"][0], json!({"name": "prod", "context": {"cluster": "p", "x-note": 1}}));
        assert!(link.is_symlink());
        assert_eq!(fs::metadata(&real).unwrap().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_recreated_cluster_is_updated_in_its_file_and_another_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let [first, last] = ["first", "new/last"].map(|name| dir.path().join(name));
        assert_eq!(merge_from("/a", "one", &[&first, &last]).unwrap().0, last);
        assert_eq!(fs::metadata(&last).unwrap().mode() & 0o777, 0o600);
        fs::write(&first, OTHER).unwrap();
        assert_eq!(merge_from("/a", "two", &[&first, &last]).unwrap().0, last);
        let merged = file::read(&last).unwrap().unwrap();
        assert_eq!(merged["users"].as_array().unwrap().len(), 1);
        assert_eq!(merged["users"][0]["user"]["token"], "two");
        assert_eq!(file::read(&first).unwrap().unwrap()["current-context"], "trireme");

        let error = format!("{:#}", merge_from("/b", "two", &[&first, &last]).unwrap_err());
        assert!(error.contains("--name"), "{error}");
        assert_eq!(file::read(&last).unwrap().unwrap(), merged);
    }

    #[test]
    fn a_copy_of_the_clusters_kubeconfig_is_no_clash() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, source("one").to_string()).unwrap();
        merge_from("/a", "two", &[&file.path().into()]).unwrap_err();
        merge_from("/a", "one", &[&file.path().into()]).unwrap();
    }

    #[test]
    fn a_file_that_would_lose_data_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        for text in [
            &b"users: [hunter2"[..],
            b"- hunter2",
            b"users: hunter2",
            b"kind: Pod",
            b"users: []\nusers: []",
            b"users: []\n---\nusers: [{name: hunter2}]",
            b"a: \xff",
            b"users: [{name: trireme, user: {token: hunter2}}]",
            b"contexts: [{name: trireme, context: {cluster: prod}}]",
        ] {
            fs::write(&path, text).unwrap();
            let error = format!("{:#}", merge_from("/a", "one", &[&path]).unwrap_err());
            assert!(error.contains("config") && !error.contains("hunter2"), "{error}");
            assert_eq!(fs::read(&path).unwrap(), text);
        }
        for text in ["", "# none\n", "---\nclusters: null\n---\n"] {
            fs::write(&path, text).unwrap();
            merge_from("/a", "one", &[&path]).unwrap();
        }
    }
}
