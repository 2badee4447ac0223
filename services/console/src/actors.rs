//! Serves what `trireme actors` prints, and adds the console's own actors. The console has no credentials with which it
//! could report those to the API server.

use serde_json::{Value, json};
use trireme_inspect::actors;
use trireme_machinery::status::{Reason, Status};
use trireme_service::actor::report::Query;

use crate::response::upstream_error;
use crate::sessions::Session;

pub(crate) async fn read(session: &Session) -> Result<Value, Status> {
    let _permit = session.admit(1)?;
    let everything = Query::default();
    let mut report = actors::query(&session.api, &everything).await.map_err(upstream_error)?;
    report.replicas.extend(everything.execute().await);
    report.replicas.sort_by(|a, b| a.key().cmp(&b.key()));
    Ok(json!(report))
}

pub(crate) async fn crash(session: &Session, query: &str) -> Result<Value, Status> {
    let _permit = session.admit(1)?;
    let query = Query::parse(query);
    if query.crash.is_none() {
        return Err(Status::bad_request("specify the parameters service, replica and crash"));
    }
    let own = Query::for_this_process().filter(|own| own.service == query.service && own.replica == query.replica);
    let Some(own) = own else { return Ok(json!(actors::query(&session.api, &query).await.map_err(upstream_error)?)) };

    // The API server decides who may crash an actor, also one of the console.
    let mut report = actors::query(&session.api, own).await.map_err(upstream_error)?;
    if let Some(refusal) = report.crash_refusal {
        return Err(Status::failure(403, Reason::Forbidden, refusal));
    }
    tracing::info!(user = session.user, "received a request to crash an actor of the console");
    match query.execute().await {
        Some(replica) if replica.crashed.is_some() => report.replicas = vec![replica],
        _ => return Err(Status::failure(404, Reason::NotFound, "the console has no such actor")),
    }
    Ok(json!(report))
}
