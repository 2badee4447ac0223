//! What the root span says of a command.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use trireme_machinery::meta;
use trireme_telemetry::TraceParent;
use trireme_telemetry::attributes::{COMMAND, COMMAND_OBJECTS, NAMESPACE, USER};

use crate::pipeline::ObjectBody;
use crate::types::Context;
use crate::types::trace::Command;

const MAX_OBJECTS: usize = 20;
/// Helm's subcommands, by the status that they first give a release.
const HELM_COMMANDS: [(&str, &str); 4] = [
    ("pending-install", "helm install"),
    ("pending-upgrade", "helm upgrade"),
    ("pending-rollback", "helm rollback"),
    ("uninstalling", "helm uninstall"),
];

/// A request that has just ended.
pub(in crate::pipeline) struct Finished<'a> {
    pub(in crate::pipeline) context: &'a Context,
    pub(in crate::pipeline) duration: Duration,
    pub(in crate::pipeline) is_dry_run: bool,
    pub(in crate::pipeline) object: Option<&'a ObjectBody>,
    /// The name that the response gives, since a create request has none in its path.
    pub(in crate::pipeline) object_name: Option<&'a str>,
    pub(in crate::pipeline) error: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) name: String,
    user: String,
    start: SystemTime,
    end: SystemTime,
    writes: bool,
    namespace: String,
    /// One more than are shown.
    objects: BTreeSet<String>,
    error: Option<String>,
}

impl Summary {
    pub(super) fn new(name: String, request: Finished<'_>) -> Self {
        let Finished { context, duration, is_dry_run, object, object_name, error } = request;
        let info = &context.info;
        let end = SystemTime::now();
        let object_name = object_name.filter(|_| info.name.is_empty()).unwrap_or(info.name.as_str());
        let reference = format!("{:.100}/{object_name:.253}", info.group_resource().to_string());
        let is_review = matches!(info.group.as_str(), "authentication.k8s.io" | "authorization.k8s.io");
        let mut summary = Self {
            name: if name.is_empty() { "kubectl".to_owned() } else { name },
            user: context.user.name.clone(),
            start: end - duration,
            end,
            writes: info.is_mutating() && !is_review && !is_dry_run,
            namespace: format!("{:.63}", info.namespace),
            objects: [reference.trim_end_matches('/').to_owned()].into(),
            error,
        };
        if summary.name == Command::HELM && summary.writes && object_name.starts_with("sh.helm.release.") {
            let release = object.map(ObjectBody::value).unwrap_or_default();
            summary.read_release_status(meta::label(&release, "status").unwrap_or_default());
        }
        summary
    }

    fn read_release_status(&mut self, status: &str) {
        if let Some((_, name)) = HELM_COMMANDS.iter().find(|(first, _)| *first == status) {
            (*name).clone_into(&mut self.name);
        } else if status == "failed" {
            self.error = Some("Helm has marked the release as failed".to_owned());
        }
    }

    /// Adds later requests. The objects that were written replace those that were only read.
    pub(super) fn merge(&mut self, other: Self) {
        if self.name == Command::HELM {
            self.name = other.name;
        } else if self.name == "helm install" && other.name == "helm uninstall" {
            // With `--rollback-on-failure`, the release is never marked as failed.
            self.error.get_or_insert_with(|| "the installation has failed, and Helm has removed it".to_owned());
        }
        if other.writes && !self.writes {
            self.writes = true;
            self.objects.clear();
            self.namespace.clear();
        }
        if other.writes == self.writes {
            let room = (MAX_OBJECTS + 1).saturating_sub(self.objects.len());
            self.objects.extend(other.objects.into_iter().take(room));
        }
        if self.namespace.is_empty() {
            self.namespace = other.namespace;
        }
        self.start = self.start.min(other.start);
        self.end = self.end.max(other.end);
        self.error = self.error.take().or(other.error);
    }

    pub(super) fn record(self, root: TraceParent) {
        let more = (self.objects.len() > MAX_OBJECTS).then(|| "and more".to_owned());
        let objects = Vec::from_iter(self.objects.into_iter().take(MAX_OBJECTS).chain(more));
        let attributes = [
            (COMMAND, if self.writes { "write" } else { "read" }.to_owned()),
            (COMMAND_OBJECTS, objects.join(", ")),
            (USER, self.user),
            (NAMESPACE, self.namespace),
        ];
        trireme_telemetry::command::record(root, self.name, self.start..self.end, attributes, self.error);
    }
}
