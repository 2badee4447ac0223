//! The objects that a binding names as its policy's parameters.

use std::sync::Arc;

use serde_json::Value as Json;
use trireme_cel::{Value, from_json};
use trireme_kinds::Kind;
use trireme_machinery::labels::Selector;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::PolicyEvaluator;
use crate::conversion::{self, uses_webhook};
use crate::types::Stored;

/// A binding's `paramRef`.
#[derive(Debug)]
pub(super) struct ParamRef {
    /// The parameter's name; empty if a selector is used.
    name: String,
    /// The parameters' namespace; empty means that of the written object.
    namespace: String,
    selector: Result<Selector, String>,
    /// Whether missing parameters are an error. Otherwise the policy is skipped.
    must_exist: bool,
}

/// One parameter object; null if the policy is evaluated without parameters.
#[derive(Debug)]
pub(super) struct Param {
    pub(super) value: Value,
    /// Unique among a binding's parameters.
    pub(super) id: String,
}

impl Default for Param {
    fn default() -> Self {
        Self { value: Value::Null, id: String::new() }
    }
}

// === impl ParamRef ===

impl ParamRef {
    pub(super) fn read(reference: &Json) -> Self {
        let text = |key: &str| reference[key].as_str().unwrap_or_default().to_owned();
        Self {
            name: text("name"),
            namespace: text("namespace"),
            selector: Selector::from_label_selector(&reference["selector"]).map_err(|error| error.to_string()),
            must_exist: reference["parameterNotFoundAction"] == "Deny",
        }
    }

    /// The parameters for a write in `namespace`.
    pub(super) async fn find(
        &self,
        evaluator: &PolicyEvaluator,
        kind: &Arc<Kind>,
        namespace: &str,
    ) -> Result<Vec<Param>, String> {
        let namespace = match (kind.namespaced, self.namespace.as_str()) {
            (true, "") if namespace.is_empty() => {
                return Err(
                    "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources".into()
                );
            }
            (true, "") => namespace,
            (true, explicit) => explicit,
            (false, "") => "",
            (false, _) => {
                return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".into());
            }
        };
        let found = match self.name.as_str() {
            "" => {
                let selector = self.selector.as_ref().map_err(Clone::clone)?;
                let mut found = evaluator.objects.reader().list(kind, kind.namespaced.then_some(namespace));
                found.retain(|stored| selector.matches(&**stored));
                found
            }
            name => self.get(evaluator, kind, namespace, name).await?.into_iter().collect(),
        };
        if found.is_empty() && self.must_exist {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction".into());
        }
        let mut params = Vec::with_capacity(found.len());
        for stored in found {
            let object = convert_param(evaluator, kind, &stored).await.map_err(|status| status.message)?;
            params.push(Param { value: from_json(&object), id: format!("{}/{}", stored.namespace, stored.name) });
        }
        Ok(params)
    }

    /// Gets the named parameter.
    async fn get(
        &self,
        evaluator: &PolicyEvaluator,
        kind: &Arc<Kind>,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Stored>>, String> {
        match evaluator.objects.find(kind, namespace, name).await {
            Ok(found) => Ok(Some(found)),
            Err(status) if status.is_not_found() => Ok(None),
            Err(status) => Err(status.message),
        }
    }
}

/// Converts a stored object to the version that the policy names.
async fn convert_param(evaluator: &PolicyEvaluator, kind: &Kind, stored: &Stored) -> Result<Json, Status> {
    let object = stored.value();
    if meta::api_version(&object) == kind.api_version() {
        return Ok(object);
    }
    if !uses_webhook(kind) {
        return Ok(conversion::from_storage_version(kind, object));
    }
    let mut converted = evaluator.converter.convert_with_webhook(kind, vec![object]).await?;
    converted.pop().ok_or_else(|| Status::internal("conversion returned no object"))
}
