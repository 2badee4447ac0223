//! The diagnosis of an object or a namespace.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;
use trireme_diagnosis::Report;

use super::Tool;
use crate::{
    inspect::{
        diagnosis_text::{self, MAX_EVIDENCE_CHARS},
        object,
    },
    mcp::{answer::Answer, cluster::Cluster},
};

/// What remains of an answer for the report itself.
const REPORT_BYTES: usize = 3400;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::mcp) struct Why {
    /// KIND/NAME, such as deployment/web. Without it, the whole namespace is scanned.
    object: String,
    /// Defaults to the user's current namespace.
    namespace: String,
    /// Scan all namespaces and the nodes.
    all_namespaces: bool,
    /// A Pod or workload, as KIND/NAME or KIND/NAMESPACE/NAME, whose connections to the Service or Pod fail.
    from: String,
}

impl Tool for Why {
    const NAME: &str = "why";
    const DESCRIPTION: &str = "Start here. Names the root cause of a fault, the evidence, the change and user that \
        caused it, and the next step. It reads the related objects, Events, logs and history by itself.";

    fn namespace(&self) -> &str {
        &self.namespace
    }

    async fn call(&self, cluster: &mut Cluster) -> anyhow::Result<Answer> {
        // A diagnosis quotes the logs of dependencies in other namespaces too.
        cluster.hide_secrets("").await?;
        if self.object.is_empty() {
            anyhow::ensure!(self.from.is_empty(), "`from` needs an `object` to connect to");
            let namespace = cluster.scope(self.all_namespaces)?;
            let scan = object::scan(&cluster.api, &cluster.resources, &namespace).await?;
            let text = diagnosis_text::scan(&scan, Timestamp::now());
            return Ok(Answer::new(text).if_cut("The widest faults come first; ask about one namespace or object."));
        }
        anyhow::ensure!(!self.all_namespaces, "pass either `object` or `all_namespaces`");
        let client = (!self.from.is_empty()).then(|| cluster.locate(&self.from)).transpose()?;
        let from = client.map(|client| client.reference());
        let (kind, name) = cluster.locate(&self.object)?.kind_and_name();
        let report = object::explain_object(&cluster.api, &cluster.resources, &kind, &name, from.as_deref()).await?;
        Ok(Answer::new(fit(&report)))
    }
}

/// Shortens the evidence, so that the next steps after it are not cut.
fn fit(report: &Report) -> String {
    let text = |divisor| diagnosis_text::report(report, Timestamp::now(), MAX_EVIDENCE_CHARS / divisor);
    [1, 2, 4].map(text).into_iter().find(|text| text.len() <= REPORT_BYTES).unwrap_or_else(|| text(8))
}
