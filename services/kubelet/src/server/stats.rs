//! `/stats/summary` and the `/metrics` endpoints. Callers are authorized before these run.

use super::{State, text_response};
use crate::error::Result;
use crate::stats::summary::Summary;
use crate::stats::{CONTENT_TYPE, Detail, cadvisor, resource, volume_metrics};
use actix_web::{HttpRequest, HttpResponse};

pub(super) async fn summary(state: &State, request: &HttpRequest) -> HttpResponse {
    let mut query = url::form_urlencoded::parse(request.query_string().as_bytes());
    let only_cpu_and_memory = query.any(|(name, value)| name == "only_cpu_and_memory" && value == "true");
    let detail = if only_cpu_and_memory { Detail::CpuAndMemory } else { Detail::Everything };
    match state.host.stats.snapshot_with_rates(detail).await {
        Ok(snapshot) => HttpResponse::Ok().json(Summary::from(snapshot)),
        Err(error) => text_response(500, error.to_string()),
    }
}

/// The process's own metrics, and those of volumes.
pub(super) async fn kubelet_metrics(state: &State) -> HttpResponse {
    let process_metrics =
        trireme_service::endpoints::handle(&state.health, "/metrics", "").await.map(|response| response.body);
    metrics(Ok(process_metrics.unwrap_or_default()
        + &volume_metrics::render(&state.host.stats.volumes().await.unwrap_or_default())))
}

/// `/metrics/<name>`.
pub(super) async fn named_metrics(state: &State, name: &str) -> HttpResponse {
    let stats = &state.host.stats;
    match name {
        "resource" => {
            let snapshot = stats.snapshot(Detail::CpuAndMemory).await;
            let snapshot = snapshot.inspect_err(|error| tracing::warn!(%error, "failed to measure resource usage"));
            metrics(Ok(resource::render(snapshot.ok().as_ref())))
        }
        "cadvisor" => metrics(stats.snapshot(Detail::Everything).await.map(|snapshot| cadvisor::render(&snapshot))),
        "slis" => {
            let response = trireme_service::endpoints::handle(&state.health, "/metrics/slis", "").await;
            metrics(Ok(response.map(|response| response.body).unwrap_or_default()))
        }
        "probes" => metrics(stats.probe_metrics().await),
        _ => text_response(404, "404 page not found\n"),
    }
}

fn metrics(body: Result<String>) -> HttpResponse {
    match body {
        Ok(body) => HttpResponse::Ok().content_type(CONTENT_TYPE).body(body),
        Err(error) => text_response(500, error.to_string()),
    }
}
