//! Serves what `trireme why` and `trireme trace` print, as JSON.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use trireme_inspect::access::{Api, Resources, check_path_segment};
use trireme_inspect::{gather, history, trace};
use trireme_machinery::status::Status;
use trireme_service::tasks;

use crate::response::upstream_error;
use crate::sessions::Session;

/// A scan holds all objects of its scope.
static PERMITS: Semaphore = Semaphore::const_new(4);

/// Runs on a thread of its own, since the rules can take seconds and would stall every stream.
pub(crate) async fn serve(session: Arc<Session>, route: &str, query: &str) -> Result<Value, Status> {
    let query: HashMap<String, String> = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let permit = (session.admit(1)?, PERMITS.acquire().await);
    let (route, runtime) = (route.to_owned(), Handle::current());
    let work = move || {
        let _permit = permit;
        runtime.block_on(respond(&session.api, &route, &query))
    };
    tasks::blocking(work).await.map_err(Status::internal)?
}

async fn respond(api: &Api, route: &str, query: &HashMap<String, String>) -> Result<Value, Status> {
    let parameter = |name: &str| {
        let value = query.get(name).map_or("", String::as_str);
        check_path_segment(name, value).map(|()| value).map_err(|error| Status::bad_request(error.to_string()))
    };
    let discover = async || Resources::read(api).await.map_err(upstream_error);
    match route {
        "resources" => Ok(json!(Vec::from_iter(discover().await?.listable()))),
        "scan" => Ok(json!(gather::scan(api, &discover().await?, parameter("namespace")?).await)),
        "why" => {
            let resources = discover().await?;
            let resource = resources.by_name(parameter("resource")?).ok_or_else(Status::unknown_resource)?;
            let facts = gather::facts(api, &resources, resource, parameter("namespace")?, parameter("name")?).await;
            let (report, relations) = gather::explore(api, &resources, facts).await;
            Ok(json!({"report": report, "relations": relations}))
        }
        "trace" => {
            let id = parameter("id")?;
            let trace = history::trace(api, id).await.map_err(upstream_error)?;
            let fetch = |other: String| async move { history::trace(api, &other).await.unwrap_or_default().spans };
            let breakdown = trace::explain(api, id, &trace.spans, None, fetch).await;
            Ok(json!({"path": breakdown.path, "waits": breakdown.waits, "notes": breakdown.notes, "trace": trace}))
        }
        _ => Err(Status::unknown_resource()),
    }
}
