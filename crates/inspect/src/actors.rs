//! Queries the services' actors, through the API server and as the calling user.

use std::time::Duration;

use http::Method;
use trireme_diagnosis::Outcome;
use trireme_machinery::status::{Reason, Status};
use trireme_service::actor::report::{CRASH_PATH, Query, READ_PATH, Report};

use crate::access::Api;

/// Longer than the API server waits for replicas that do not respond.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Reads the actors that the query selects, after crashing one if it asks for that.
///
/// # Errors
/// The request was refused, or the API server does not report actors.
pub async fn query(api: &Api, query: &Query) -> Result<Report, Outcome> {
    let api = api.sharing(TIMEOUT);
    if query.crash.is_some() {
        let path = format!("{CRASH_PATH}?{}", query.encode());
        let response = api.call(Method::POST, &path, "application/json", None).await?;
        return serde_json::from_value(response.body).map_err(|_| unsupported());
    }

    match api.get_plain(&format!("{READ_PATH}?{}", query.encode())).await {
        // Other API servers ignore the query, and return their metrics.
        Ok(text) => serde_json::from_str(&text).map_err(|_| unsupported()),
        Err(Outcome::Refused(mut status)) if status.is_forbidden() => {
            status.message = format!(
                "{}. Actors are shown to users who may read metrics, as the ClusterRole system:monitoring allows.",
                status.message
            );
            Err(Outcome::Refused(status))
        }
        Err(failure) => Err(failure),
    }
}

fn unsupported() -> Outcome {
    let message = "this API server does not report actors, because it is not Trireme's";
    Outcome::Refused(Box::new(Status::failure(404, Reason::NotFound, message)))
}
