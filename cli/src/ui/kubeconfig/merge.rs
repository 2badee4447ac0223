//! Adds a cluster's entries to the files that kubectl reads, and removes them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use trireme_machinery::tree::items;

use super::{
    entries::{self, Entries},
    file,
};

const KINDS: [&str; 3] = ["cluster", "user", "context"];

/// Returns the file that has the entries, and the previous current context. As with kubectl, existing entries change in
/// their file. New ones and the current context go to the first file that exists, or else to the last.
pub(crate) fn merge(entries: &Entries, files: &[PathBuf], source: &Path) -> anyhow::Result<(PathBuf, Option<String>)> {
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
    let select = |document: &mut Value| document["current-context"] = json!(entries.name);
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

/// Fails if the entries of another cluster than that in `state_dir` have this name.
pub(crate) fn check_name(name: &str, state_dir: &Path, files: &[PathBuf]) -> anyhow::Result<()> {
    for path in files {
        let document = file::read(path)?.unwrap_or_default();
        let is_foreign = |kind: &&str| {
            let mut named = items(&document[format!("{kind}s")]).filter(|entry| entry["name"] == name);
            named.any(|entry| entries::state_dir(&entry[*kind]) != Some(state_dir))
        };
        if let Some(kind) = KINDS.into_iter().rfind(is_foreign) {
            bail!("the {kind} {name:?} in {} belongs to another cluster; choose another --name", path.display());
        }
    }
    Ok(())
}

/// The names of the contexts that were merged for the cluster in `state_dir`.
pub(crate) fn contexts(state_dir: &Path, files: &[PathBuf]) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for path in files {
        let document = file::read(path)?.unwrap_or_default();
        let own = items(&document["contexts"]).filter(|entry| entries::state_dir(&entry["context"]) == Some(state_dir));
        names.extend(own.filter_map(|entry| entry["name"].as_str()).map(str::to_owned));
    }
    Ok(names)
}

/// Removes the entries that were merged for the cluster in `state_dir`. Returns the names of their contexts.
pub(crate) fn remove(state_dir: &Path, files: &[PathBuf]) -> anyhow::Result<Vec<String>> {
    let is_own = |kind: &str, entry: &Value| entries::state_dir(&entry[kind]) == Some(state_dir);
    let documents = files.iter().map(|path| Ok((path, file::read(path)?.unwrap_or_default())));
    let documents = documents.collect::<anyhow::Result<Vec<_>>>()?;
    let contexts = contexts(state_dir, files)?;
    let remove = |document: &mut Value| {
        for kind in KINDS {
            if let Some(Value::Array(list)) = document.get_mut(format!("{kind}s")) {
                list.retain(|entry| !is_own(kind, entry));
            }
        }
        if contexts.iter().any(|name| document["current-context"] == *name) {
            document["current-context"] = json!("");
        }
        Ok(())
    };
    for (path, document) in &documents {
        let mut changed = document.clone();
        remove(&mut changed)?;
        if changed != *document {
            file::update(path, remove)?;
        }
    }
    Ok(contexts)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};

    use super::*;

    const OTHER: &str =
        "{current-context: prod, x-team: a, contexts: [{name: prod, context: {cluster: p, x-note: 1}}]}";

    fn source(token: &str) -> Value {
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
    fn only_the_clusters_own_entries_are_removed_and_another_clusters_name_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let files = [file.path().to_owned()];
        fs::write(&file, OTHER).unwrap();
        merge_from("/a", "one", &[&files[0]]).unwrap();
        check_name("trireme", "/a".as_ref(), &files).unwrap();
        for (name, directory) in [("trireme", "/b"), ("prod", "/a")] {
            assert!(check_name(name, directory.as_ref(), &files).unwrap_err().to_string().contains("another cluster"));
        }
        assert_eq!(remove("/b".as_ref(), &files).unwrap(), [""; 0]);
        assert_eq!(remove("/a".as_ref(), &files).unwrap(), ["trireme"]);
        let left = file::read(file.path()).unwrap().unwrap();
        assert_eq!(left["contexts"], json!([{"name": "prod", "context": {"cluster": "p", "x-note": 1}}]));
        assert_eq!([&left["users"], &left["clusters"], &left["current-context"]], [&json!([]), &json!([]), &json!("")]);
    }

    #[test]
    fn comments_survive_and_only_an_explicit_merge_resets_an_edited_server() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let files = [file.path().to_owned()];
        fs::write(&file, "# My clusters.\nusers:\n- name: prod # Do not touch.\n").unwrap();
        let entries = || Entries::new(&source("one"), "dev", Some("https://127.0.0.1:6443"), "/a".as_ref()).unwrap();
        let text = || fs::read_to_string(&file).unwrap();
        merge(&entries(), &files, "/absent".as_ref()).unwrap();

        let edited = text().replace("127.0.0.1", "laptop");
        fs::write(&file, &edited).unwrap();
        merge(&entries().keeping_edits(), &files, "/absent".as_ref()).unwrap();
        assert_eq!(text(), edited);
        merge(&entries(), &files, "/absent".as_ref()).unwrap();
        assert!(!text().contains("laptop"));

        remove("/a".as_ref(), &files).unwrap();
        assert!(text().starts_with("# My clusters.\nusers:\n- name: prod # Do not touch.\n"), "{}", text());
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
