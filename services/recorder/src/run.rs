//! The entry point: migrates the database, starts the actors, and serves the API until shutdown.

use std::process::ExitCode;
use std::time::Duration;

use trireme_aggregation::{FrontProxy, Listener};
use trireme_client::{Client, Config};
use trireme_database::Database;
use trireme_service::backoff::Backoff;
use trireme_service::health::{Flag, Scope};
use trireme_service::tls::CaBundle;
use trireme_service::{Context, Launcher, report_startup_error};

use crate::api::{API_GROUP, Api};
use crate::config::Args;
use crate::db::{Db, Retention};
use crate::feed::Feed;
use crate::follower::{Follower, Pipeline, ReadinessChecks};
use crate::writer::Writer;

const SERVICE: &str = "recorder";
const HEALTH_ADDRESS: &str = "127.0.0.1:10264";
const COUNTERS: [&str; 6] = [
    "recorder_audit_records_total",
    "recorder_changes_total",
    "recorder_errors_total",
    "recorder_events_total",
    "recorder_gaps_total",
    "recorder_spans_total",
];

/// Parses the command line and runs the service as this process.
pub fn main() -> ExitCode {
    match trireme_service::parse::<Args>() {
        Ok(args) => Launcher::new(SERVICE, args.common.clone()).run(|context| run(args, context)),
        Err(error) => report_startup_error(SERVICE, &error.into()),
    }
}

async fn run(args: Args, context: Context) -> anyhow::Result<()> {
    let client = Client::new(Config::from_args(&args.client, "trireme-recorder")?)?;
    client.report_actors(&context.tasks.clone().into());
    let db = Db::new(Database::open(&args.database, SERVICE)?);
    let front_proxy = FrontProxy::new(&args.aggregation)?;
    let client_ca = args.client_ca_file.as_deref().map(CaBundle::from_file).transpose()?;
    let listener = Listener::bind(&args.aggregation, args.secure_port).await?;
    let registrar = listener.registrar(&client, &API_GROUP);

    register_metrics();
    let ready = |name| context.health.add_manual_check(name, Scope::Ready);
    let (checks, registered) =
        (ReadinessChecks { database: ready("database"), feed: ready("change-feed") }, ready("apiservice"));
    context.serve_endpoints(HEALTH_ADDRESS, None).await?;

    let serve = async {
        migrate(&db, &checks.database).await;
        let retention =
            Retention { age: args.retention, bytes: args.retention_size, span_bytes: args.span_retention_size };
        let writer = Writer::start(db.clone(), retention);
        let latest = tokio::sync::watch::Sender::new(0);
        let pipeline =
            Pipeline { feed: Feed(client.clone()), db: db.clone(), writer: writer.clone(), latest: latest.clone() };
        let follower = Follower::start(pipeline, checks);
        let (jaeger_url, stores_spans) = (args.jaeger_url, retention.span_bytes > 0);
        let api = Api { client, front_proxy, client_ca, jaeger_url, stores_spans, db, follower, writer, latest };
        tracing::info!(endpoint = %listener.endpoint(), "serving {}", API_GROUP.name);
        // The APIService outlives this process: it does not affect discovery, and shows `trireme why` that a recorder
        // is expected.
        tokio::join!(listener.serve(api), registrar.run(&registered));
    };
    context.shutdown.run_until_cancelled(serve).await;
    Ok(())
}

/// Retries until the database is available.
async fn migrate(db: &Db, check: &Flag) {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
    while let Err(error) = db.migrate().await {
        let error = format!("{error:#}");
        tracing::warn!(error, "waiting for the database");
        metrics::counter!("recorder_errors_total").increment(1);
        check.fail(error);
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Alerts need a series before its first increment.
fn register_metrics() {
    for name in COUNTERS {
        metrics::counter!(name).increment(0);
    }
    metrics::gauge!("recorder_last_sync_timestamp_seconds").set(0.0);
}
