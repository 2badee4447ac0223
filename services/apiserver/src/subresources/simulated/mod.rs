//! `pods/exec` and `pods/log` on simulated nodes, which return what the user has scripted.
//!
//! `script` chooses the result of a command, and `session` sends it to the client.

mod script;
mod session;

use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use serde_json::Value;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};
use trireme_testing::simulation::{EXEC_ANNOTATION, LOGS_ANNOTATION, NODE_LABEL};

use super::logs::resolve_container;
use super::{Subresources, saved_logs};
use crate::input::options::bool_param;
use crate::types::Request;

const NOTHING_LISTENS: &str = "no container runs on a simulated node";

impl Subresources {
    pub(super) fn is_simulated(&self, pod: &Value) -> bool {
        self.is_simulated_node(tree::text(pod, &["spec", "nodeName"]))
    }

    fn is_simulated_node(&self, name: &str) -> bool {
        self.inner.has_simulated_nodes && meta::label(&self.cached("nodes", name), NODE_LABEL) == Some("true")
    }

    /// A simulated node's address is made up, so a connection would reach a stranger or time out.
    pub(super) fn check_node_proxy(&self, name: &str) -> Result<(), Status> {
        if self.is_simulated_node(name) { Err(Status::bad_request(NOTHING_LISTENS)) } else { Ok(()) }
    }

    /// So is the address of its Pods, except that a test may write one of its own.
    pub(super) fn check_pod_proxy(&self, pod: &Value) -> Result<(), Status> {
        if self.inner.is_disposable {
            return Ok(());
        }
        self.check_node_proxy(tree::text(pod, &["spec", "nodeName"]))
    }

    pub(super) fn simulate_exec(
        &self,
        pod: &Value,
        options: &Value,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Status> {
        let container = resolve_container(pod, tree::text(options, &["container"]), meta::name(pod))?;
        let command = tree::texts(options, &["command"]).join(" ");
        let scripts = self.annotations(pod, EXEC_ANNOTATION);
        let result = script::find(&scripts, meta::name(pod), &container, &command).map_err(Status::bad_request)?;
        session::respond(&result, options, request, payload)
    }

    pub(super) fn simulate_logs(&self, pod: &Value, request: &Request) -> Result<String, Status> {
        let missing =
            format!("no container runs on a simulated node; script its log with the annotation {LOGS_ANNOTATION}");
        let log = match self.annotations(pod, LOGS_ANNOTATION).into_iter().next() {
            Some(scripted) => scripted,
            // A test must not take the notice for its application's output.
            None if self.inner.is_disposable => return Err(Status::bad_request(missing)),
            None => missing,
        };

        let has_restarted =
            tree::items(&pod["status"]["containerStatuses"]).any(|it| it["lastState"]["terminated"].is_object());
        if bool_param(request, "previous") == Some(true) && !has_restarted {
            return Err(Status::bad_request(format!(
                "previous terminated container in pod {:?} not found",
                meta::name(pod)
            )));
        }
        let created = tree::text(pod, &["metadata", "creationTimestamp"]);
        Ok(saved_logs::select(&String::from_iter(log.lines().map(|line| format!("{created} {line}\n"))), request))
    }

    /// The values of the Pod and of its Namespace, in that order.
    fn annotations(&self, pod: &Value, key: &str) -> Vec<String> {
        let namespace = self.cached("namespaces", meta::namespace(pod));
        [pod, &namespace].into_iter().filter_map(|object| meta::annotation(object, key)).map(str::to_owned).collect()
    }

    fn cached(&self, plural: &str, name: &str) -> Value {
        let kind = self.inner.cache.kinds().by_resource("", "v1", plural);
        kind.and_then(|kind| self.inner.objects.reader().get(&kind, "", name)).map(|it| it.value()).unwrap_or_default()
    }
}
