//! Loads and merges kubeconfig files by kubectl's rules.
//!
//! kube's own loader rejects files that kubectl accepts and quotes the file in errors. Here a field is decoded only
//! when it is used, and errors name fields, never their values.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::manifests;

/// A mapping in a kubeconfig, such as one cluster or user.
#[derive(Clone, Default)]
pub(super) struct Section {
    fields: Map<String, Value>,
    /// The base of relative paths: the directory of the file that defines the section.
    directory: PathBuf,
}

impl Section {
    pub(super) fn new(value: Value, directory: &Path) -> anyhow::Result<Self> {
        let fields = match value {
            Value::Object(fields) => fields,
            Value::Null => Map::new(),
            _ => bail!("expected a mapping"),
        };
        Ok(Self { fields, directory: directory.to_owned() })
    }

    /// Decodes a field; null counts as unset.
    pub(super) fn get<T: DeserializeOwned>(&self, key: &str) -> anyhow::Result<Option<T>> {
        let value = self.fields.get(key).cloned().unwrap_or_default();
        serde_json::from_value(value).map_err(|_| anyhow!("field {key} has the wrong type"))
    }

    /// A string field; empty counts as unset.
    pub(super) fn text(&self, key: &str) -> anyhow::Result<Option<String>> {
        Ok(self.get::<String>(key)?.filter(|text| !text.is_empty()))
    }

    pub(super) fn path(&self, key: &str) -> anyhow::Result<Option<PathBuf>> {
        Ok(self.text(key)?.map(|path| self.directory.join(path)))
    }

    pub(super) fn section(&self, key: &str) -> anyhow::Result<Option<Self>> {
        Ok(self.get(key)?.map(|fields| Self { fields, directory: self.directory.clone() }))
    }

    /// The entries of a list, each with its `name` field.
    pub(super) fn named_entries(&self, key: &str) -> anyhow::Result<Vec<(String, Self)>> {
        let entries = self.get::<Vec<Value>>(key)?.into_iter().flatten().map(|entry| {
            let entry = Self::new(entry, &self.directory)?;
            Ok((entry.text("name")?.unwrap_or_default(), entry))
        });
        entries.collect::<anyhow::Result<_>>().context(key.to_owned())
    }

    /// Reads the file that a field names. The error omits the path, which may be a secret pasted into the wrong field.
    pub(super) fn read_file(&self, key: &str) -> anyhow::Result<Option<Vec<u8>>> {
        self.path(key)?.map(std::fs::read).transpose().with_context(|| format!("cannot read the file named by {key}"))
    }

    /// Reads the file in `key` or decodes the base64 in `key-data`.
    pub(super) fn file_or_data(&self, key: &str) -> anyhow::Result<Option<Vec<u8>>> {
        let Some(encoded) = self.text(&format!("{key}-data"))? else { return self.read_file(key) };
        ensure!(self.text(key)?.is_none(), "{key} and {key}-data are both specified");
        let decoded = STANDARD.decode(encoded.replace(['\r', '\n'], ""));
        decoded.map(Some).map_err(|_| anyhow!("{key}-data is not valid base64"))
    }
}

/// Merged kubeconfig files. The first file to define a name or the current context wins.
#[derive(Default)]
pub(super) struct Kubeconfig {
    pub(super) current_context: Option<String>,
    pub(super) contexts: HashMap<String, Section>,
    pub(super) clusters: HashMap<String, Section>,
    pub(super) users: HashMap<String, Section>,
}

impl Kubeconfig {
    /// Loads `explicit`, else the files of `$KUBECONFIG` that exist, else `~/.kube/config` if it exists.
    pub(super) fn load(explicit: Option<&Path>) -> anyhow::Result<Self> {
        let files: Vec<PathBuf> = match (explicit, std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty())) {
            (Some(file), _) => vec![file.to_owned()],
            (None, Some(list)) => std::env::split_paths(&list).collect(),
            (None, None) => std::env::home_dir().map(|home| home.join(".kube/config")).into_iter().collect(),
        };
        let is_missing = |file: &Path| {
            // An invalid name is usually a whole kubeconfig in the variable, which must not be echoed.
            file.try_exists().map_or_else(|error| error.kind() == std::io::ErrorKind::InvalidFilename, |exists| !exists)
        };
        let mut merged = Self::default();
        for file in files.iter().filter(|file| explicit.is_some() || !is_missing(file)) {
            let file = std::path::absolute(file)?;
            let text = manifests::decode(&manifests::load(&file)?);
            merged.merge(&text, file.parent().unwrap_or(&file)).with_context(|| file.display().to_string())?;
        }
        Ok(merged)
    }

    fn merge(&mut self, text: &str, directory: &Path) -> anyhow::Result<()> {
        let file = Section::new(manifests::yaml_document(text)?, directory)?;
        ensure!(file.text("kind")?.is_none_or(|kind| kind == "Config"), "kind must be Config");
        ensure!(file.text("apiVersion")?.is_none_or(|version| version == "v1"), "apiVersion must be v1");
        self.current_context = self.current_context.take().or(file.text("current-context")?);
        for (key, merged) in
            [("context", &mut self.contexts), ("cluster", &mut self.clusters), ("user", &mut self.users)]
        {
            let mut defined = HashMap::new();
            for (name, entry) in file.named_entries(&format!("{key}s"))? {
                ensure!(!defined.contains_key(&name), "{key} {name:?} is defined twice");
                defined.insert(name, entry.section(key)?.unwrap_or_default());
            }
            defined.extend(merged.drain());
            *merged = defined;
        }
        Ok(())
    }
}
