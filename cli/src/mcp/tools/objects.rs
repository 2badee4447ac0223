//! A table of objects, and one object's YAML.

use anyhow::{Context as _, ensure};
use http::Method;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use trireme_inspect::{access::escape, text::one_line};
use trireme_machinery::{codec::yaml, meta, tree};

use super::{LAST_APPLIED, Tool};
use crate::{
    inspect::{
        diagnosis_text::count,
        redact::{self, Secrets},
    },
    mcp::{
        answer::Answer,
        cluster::{Cluster, error},
    },
};

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
/// More rows than fit into an answer.
const MAX_ROWS: usize = 500;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::mcp) struct List {
    /// One kind, by any of its names, such as pods, deploy or certificates.cert-manager.io.
    kind: String,
    /// Defaults to the user's current namespace.
    #[serde(default)]
    namespace: String,
    /// List all namespaces.
    #[serde(default)]
    all_namespaces: bool,
    /// A label selector, such as app=web.
    #[serde(default)]
    selector: String,
    /// A field selector, such as status.phase!=Running or spec.nodeName=node-1.
    #[serde(default)]
    field_selector: String,
}

impl Tool for List {
    const NAME: &str = "list";
    const DESCRIPTION: &str = "Lists the objects of one kind, with the columns of `kubectl get`.";
    const MAX_BYTES: usize = 8000;

    fn namespace(&self) -> &str {
        &self.namespace
    }

    async fn call(&self, cluster: &mut Cluster) -> anyhow::Result<Answer> {
        let resource = cluster.resources.by_name(&self.kind).cloned();
        let resource = resource.with_context(|| format!("the API server has no resource named {:?}", self.kind))?;
        let namespace = cluster.scope(self.all_namespaces || !resource.namespaced)?;
        cluster.hide_secrets(&namespace).await?;
        let selectors =
            format!("labelSelector={}&fieldSelector={}", escape(&self.selector), escape(&self.field_selector));
        let path = format!("{}?limit={MAX_ROWS}&{selectors}", resource.path(&namespace, ""));
        let mut table = cluster.api.call(Method::GET, &path, TABLE, None).await.map_err(error)?.body;
        cluster.redactor.value(&mut table["rows"]);
        let has_more = !tree::text(&table, &["metadata", "continue"]).is_empty();
        let objects = count(tree::items(&table["rows"]).count(), "object");
        let place = if namespace.is_empty() { "the cluster".to_owned() } else { format!("the namespace {namespace}") };
        let text = format!("{}{objects} in {place}\n", if has_more { "more than " } else { "" });
        Ok(Answer::new(text + &rows(&table, resource.namespaced && namespace.is_empty())).if_cut("Use a selector."))
    }
}

/// Tabs separate the columns, since padding would only cost tokens.
fn rows(table: &Value, shows_namespace: bool) -> String {
    let columns = Vec::from_iter(tree::items(&table["columnDefinitions"]));
    let line = |namespace: &str, cells: Vec<&Value>| {
        let shown = cells.into_iter().zip(&columns).filter(|(_, column)| column["priority"].as_i64().unwrap_or(0) == 0);
        let cells = shown.map(|(cell, _)| one_line(&cell.as_str().map_or_else(|| cell.to_string(), str::to_owned)));
        Vec::from_iter(shows_namespace.then(|| namespace.to_owned()).into_iter().chain(cells)).join("\t") + "\n"
    };
    let rows = tree::items(&table["rows"]);
    let rows =
        String::from_iter(rows.map(|row| line(meta::namespace(&row["object"]), tree::items(&row["cells"]).collect())));
    if rows.is_empty() {
        rows
    } else {
        line("Namespace", columns.iter().map(|column| &column["name"]).collect()) + &rows
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::mcp) struct Get {
    /// KIND/NAME, such as deployment/web.
    object: String,
    /// Defaults to the user's current namespace.
    #[serde(default)]
    namespace: String,
    /// Return only this part, such as status, spec.containers.0 or data.app.conf.
    #[serde(default)]
    field: String,
    /// Skip this many lines, to see the rest of a long text.
    #[serde(default)]
    skip_lines: i32,
}

impl Tool for Get {
    const NAME: &str = "get";
    const DESCRIPTION: &str = "Returns an object as YAML, without managedFields. A Secret has its keys but no values.";
    const MAX_BYTES: usize = 8000;

    fn namespace(&self) -> &str {
        &self.namespace
    }

    async fn call(&self, cluster: &mut Cluster) -> anyhow::Result<Answer> {
        let target = cluster.locate(&self.object)?;
        cluster.hide_secrets(&target.namespace).await?;
        let mut object = cluster.get(&target.path()).await?;
        ensure!(object.is_object(), "the response is not an object");
        tree::remove(&mut object, &["metadata", "managedFields"]);
        meta::remove_annotation(&mut object, LAST_APPLIED);
        if target.resource.kind == "Secret" {
            Secrets::default().strip(&mut object);
        }
        redact::credentials(&mut object);
        cluster.redactor.value(&mut object);
        let part = select(&object, self.field.trim_start_matches('.'));
        let part = part.with_context(|| format!("the object has no field {:?}", self.field))?;
        let text = part.as_str().map_or_else(|| yaml::write(part), str::to_owned);
        let skipped = usize::try_from(self.skip_lines).ok().context("`skip_lines` must not be negative")?;
        Ok(Answer::new(text.split_inclusive('\n').skip(skipped).collect()).if_cut("Pass `field` or `skip_lines`."))
    }
}

/// Follows a path whose parts are joined by dots. A key may contain dots too.
fn select<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    let child = |key: &str| value.get(key).or_else(|| value.get(key.parse::<usize>().ok()?));
    if path.is_empty() {
        return Some(value);
    }
    child(path).or_else(|| path.match_indices('.').find_map(|(at, _)| select(child(&path[..at])?, &path[at + 1..])))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_path_passes_lists_and_keys_with_dots() {
        let object = json!({"a": [{"app.conf": {"b": 1}, "app": 2}]});
        assert_eq!(select(&object, "a.0.app.conf.b"), Some(&json!(1)));
        assert_eq!(select(&object, "a.0.app"), Some(&json!(2)));
        assert_eq!(select(&object, "a.1"), None);
    }
}
