//! The caller's cluster for the length of one call. The kubeconfig is read again each time, as kubectl would read it.

use std::sync::Arc;

use anyhow::Context as _;
use serde_json::Value;
use trireme_diagnosis::{Diagnosis, Outcome};
use trireme_inspect::{
    access::{Api, ConnectionFlags, Resource, Resources, check_path_segment},
    notices,
};

use super::answer::Answer;
use crate::{
    dev::objects,
    inspect::{
        object,
        redact::{Redactor, Secrets},
    },
};

const UNKNOWN_SECRETS: &str = "Some Secrets could not be read, so a log may show their values.";

pub(super) struct Cluster {
    pub(super) access: ConnectionFlags,
    pub(super) api: Api,
    pub(super) resources: Resources,
    pub(super) redactor: Arc<Redactor>,
    lacks_secrets: bool,
}

/// An object that a call names.
pub(super) struct Target {
    pub(super) resource: Resource,
    /// Empty if it has none.
    pub(super) namespace: String,
    pub(super) name: String,
}

impl Cluster {
    /// An empty `namespace` is the command line's, or else the context's. The error is the diagnosis of the failure.
    pub(super) async fn connect(access: &ConnectionFlags, namespace: &str) -> Result<Self, Diagnosis> {
        let mut access = access.clone();
        if !namespace.is_empty() {
            access.namespace = Some(namespace.to_owned());
        }
        let (api, resources) = object::connect(&access).await?;
        Ok(Self { access, api, resources, redactor: Arc::default(), lacks_secrets: false })
    }

    /// The call's namespace, or the empty one that stands for all.
    pub(super) fn scope(&self, all_namespaces: bool) -> anyhow::Result<String> {
        check_path_segment("namespace", &self.api.namespace)?;
        Ok(if all_namespaces { String::new() } else { self.api.namespace.clone() })
    }

    pub(super) fn locate(&self, reference: &str) -> anyhow::Result<Target> {
        Target::find(&self.api, &self.resources, reference)
    }

    /// Reads the Secrets of a namespace, or of all if that is empty, and from now on redacts their values in logs and
    /// messages. A tool calls this before it reads anything else.
    pub(super) async fn hide_secrets(&mut self, namespace: &str) -> anyhow::Result<()> {
        let mut secrets = Secrets::default();
        self.lacks_secrets = !secrets.read(&self.api, &self.resources, namespace).await;
        self.hide(secrets).await
    }

    /// As [`Self::hide_secrets`], for Secrets that have been read.
    pub(super) async fn hide(&mut self, mut secrets: Secrets) -> anyhow::Result<()> {
        self.access.token.iter().for_each(|token| secrets.add(token.as_bytes()));
        secrets.name_reader()(&mut serde_json::json!({"metadata": {"namespace": self.api.namespace}}));
        self.redactor = Arc::new(secrets.into_redactor().await?);
        let redactor = self.redactor.clone();
        self.api = self.api.filtered(move |response| redactor.response(response));
        Ok(())
    }

    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.api.get(path).await.map_err(error)?.body)
    }

    /// Names the cluster and whatever a test has done to it, and redacts the answer once more.
    pub(super) async fn finish(&self, mut answer: Answer) -> Answer {
        if self.resources.listable().any(|it| it.group == trireme_testing::GROUP) {
            let notices = notices::read(&self.api).await;
            answer.data = String::from_iter(notices.iter().map(|notice| format!("Note: {notice}\n"))) + &answer.data;
        }
        answer.data = self.redactor.known(&answer.data);
        let answer = answer.note(format!("Cluster: {}.", self.api.cluster_name()));
        if self.lacks_secrets { answer.note(UNKNOWN_SECRETS) } else { answer }
    }
}

impl Target {
    /// Parses `KIND/NAME` or `KIND/NAMESPACE/NAME`.
    pub(super) fn find(api: &Api, resources: &Resources, reference: &str) -> anyhow::Result<Self> {
        // `why` prints objects as `Deployment shop/web`.
        let parts = reference.split_once(' ').or(reference.split_once('/'));
        let (kind, name) = parts.context("name the object as KIND/NAME, such as deployment/web")?;
        let (resource, namespace, name) = object::locate(api, resources, kind, name)?;
        Ok(Self { resource: resource.clone(), namespace: namespace.to_owned(), name: name.to_owned() })
    }

    /// As the command line takes them, with the namespace before the name.
    pub(super) fn kind_and_name(&self) -> (String, String) {
        (self.resource.name(), format!("{}/{}", self.namespace, self.name).trim_start_matches('/').to_owned())
    }

    pub(super) fn reference(&self) -> String {
        let (kind, name) = self.kind_and_name();
        format!("{kind}/{name}")
    }

    pub(super) fn path(&self) -> String {
        self.resource.path(&self.namespace, &self.name)
    }
}

/// The API server's own message, if it has sent one.
pub(super) fn error(outcome: Outcome) -> anyhow::Error {
    match outcome {
        Outcome::Refused(status) => anyhow::anyhow!("{} ({})", status.message, status.code),
        outcome => objects::error(outcome),
    }
}
