//! Runs costly writes on their own threads.
//!
//! Decoding, validation and CEL do not yield, so on an I/O thread they would delay all its connections, `/livez`
//! included. Small writes of built-in kinds stay on the I/O thread, because switching threads would cost more than the
//! work itself.

use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock};

use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;
use trireme_machinery::status::Status;

use super::ApiResponse;
use super::engine::Engine;
use crate::types::{Context, Request};

/// The size above which an object is costly to write.
const LARGE_OBJECT_BYTES: usize = 64 << 10;

/// One thread per core, which also bounds how many large bodies are being parsed at a time.
static WORKERS: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().thread_name("costly-writes").enable_all().build());

impl Engine {
    /// Whether a request writes a large object, a custom resource, whose CEL rules can take quadratic time, or a
    /// CustomResourceDefinition, whose rules and patterns are compiled.
    pub(super) fn is_costly(&self, request: &Request) -> bool {
        let info = &request.info;
        if !info.is_resource || !matches!(info.verb.as_str(), "create" | "update" | "patch") {
            return false;
        }
        let Some(kind) = self.kinds().by_resource(&info.group, &info.version, &info.resource) else { return false };
        // A small patch costs as much as the object that it changes.
        let stored_is_large = || {
            let namespace = if kind.namespaced { info.namespace.as_str() } else { "" };
            let stored = self.cache.get(&kind.storage, &self.key(&kind, namespace, &info.name));
            stored.is_some_and(|stored| stored.body.len() > LARGE_OBJECT_BYTES)
        };
        kind.custom.is_some()
            || info.group == "apiextensions.k8s.io"
            || request.body.len() > LARGE_OBJECT_BYTES
            || (!info.name.is_empty() && stored_is_large())
    }

    /// Like [`Self::dispatch`], on a worker thread. Dropping the future cancels the work, and a panic propagates.
    pub(super) async fn dispatch_on_worker(
        &self,
        context: &Arc<Context>,
        request: &Request,
    ) -> Result<ApiResponse, Status> {
        let workers =
            WORKERS.as_ref().map_err(|error| Status::internal(format!("failed to start threads: {error}")))?;
        let (engine, context, request) = (self.clone(), context.clone(), request.clone());
        let work = async move { engine.dispatch(&context, &request).await };
        metrics::counter!("apiserver_offloaded_writes_total").increment(1);
        match AbortOnDropHandle::new(workers.spawn(work.in_current_span())).await {
            Ok(outcome) => outcome,
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }
}
