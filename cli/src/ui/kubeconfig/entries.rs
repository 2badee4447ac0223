//! A cluster's three entries in a kubeconfig. No I/O.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use trireme_lifecycle::kubeconfig;
use trireme_machinery::tree::{self, items};

use super::OWN_NAME;

/// The extension that records a merged entry's state directory. A cluster's keys and port can change.
const EXTENSION: &str = "trireme.dev/cluster";

/// The state directory that a merged entry records.
pub(crate) fn state_dir(entry: &Value) -> Option<&Path> {
    let marker = items(&entry["extensions"]).find(|it| it["name"] == EXTENSION)?;
    marker["extension"]["stateDir"].as_str().map(Path::new)
}

/// The cluster, user and context, which share a name.
pub(crate) struct Entries {
    pub(crate) name: String,
    bodies: [(&'static str, Value); 3],
    marker: Value,
    keeps_edits: bool,
}

impl Entries {
    /// `source` is the kubeconfig that `up` wrote.
    pub(crate) fn new(source: &Value, name: &str, server: Option<&str>, state_dir: &Path) -> anyhow::Result<Self> {
        let own = |kind: &str, name: &str| {
            let list = &source[format!("{kind}s")];
            items(list).find(|entry| entry["name"] == name).unwrap_or(&list[0])[kind].clone()
        };
        let mut cluster = own("cluster", OWN_NAME);
        let user = own("user", kubeconfig::admin_user(source).unwrap_or_default());
        ensure!(cluster.is_object() && user.is_object(), "the cluster's kubeconfig is damaged; run `trireme up`");
        if let Some(server) = server {
            cluster["server"] = json!(server);
        }
        Ok(Self {
            name: name.to_owned(),
            bodies: [("cluster", cluster), ("user", user), ("context", json!({"cluster": name, "user": name}))],
            marker: json!({"name": EXTENSION, "extension": {"stateDir": state_dir.to_string_lossy()}}),
            keeps_edits: false,
        })
    }

    /// For an update that the user has not asked for: it keeps a server or a user that they have chosen.
    pub(crate) fn keeping_edits(self) -> Self {
        Self { keeps_edits: true, ..self }
    }

    /// A kubeconfig with nothing else.
    pub(crate) fn document(&self) -> Value {
        let mut document = json!({"apiVersion": "v1", "kind": "Config", "current-context": self.name});
        for (kind, body) in &self.bodies {
            document[format!("{kind}s")] = json!([{"name": self.name, *kind: body}]);
        }
        document
    }

    /// Whether a document has an entry of this name.
    ///
    /// # Errors
    /// The entry belongs to another cluster.
    pub(crate) fn find_in(&self, document: &Value) -> anyhow::Result<bool> {
        let mut found = Vec::new();
        for (kind, body) in &self.bodies {
            for entry in items(&document[format!("{kind}s")]).filter(|entry| entry["name"] == self.name) {
                let existing = &entry[kind];
                let is_same = match items(&existing["extensions"]).find(|it| it["name"] == EXTENSION) {
                    Some(marker) => *marker == self.marker,
                    // The user has copied the cluster's kubeconfig.
                    None if *kind == "context" => existing["cluster"] == self.name && found.contains(&"cluster"),
                    None => existing == body,
                };
                ensure!(is_same, "the {kind} {:?} belongs to another cluster; choose a name with --name", self.name);
                found.push(*kind);
            }
        }
        Ok(!found.is_empty())
    }

    /// Adds or updates the entries. Their other fields, such as the context's namespace, are kept.
    pub(crate) fn insert_into(&self, document: &mut Value) -> anyhow::Result<()> {
        self.find_in(document)?;
        tree::set_default(document, &["apiVersion"], "v1");
        tree::set_default(document, &["kind"], "Config");
        for (kind, body) in &self.bodies {
            let list = &mut document[format!("{kind}s")];
            let index = items(list).position(|entry| entry["name"] == self.name);
            let index = index.unwrap_or_else(|| {
                tree::push(list, json!({"name": self.name, *kind: {}}));
                items(list).count() - 1
            });
            let existing = &mut list[index][kind];
            let fields = existing.as_object_mut().with_context(|| format!("invalid {kind}"))?;
            if !self.keeps_edits {
                fields.retain(|field, _| !matches!(field.as_str(), "server" | "user"));
            }
            kubeconfig::update_entry(existing, body);

            let extensions = &mut existing["extensions"];
            if !items(extensions).any(|extension| *extension == self.marker) {
                tree::push(extensions, self.marker.clone());
            }
        }
        Ok(())
    }
}
