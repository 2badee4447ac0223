//! The statistics of each process's actors, as `trireme actors` and the console show them.
//!
//! A user sends a [`Query`] to an API server. That passes it on to the processes, and returns their [`Replica`]s in a
//! [`Report`]. The numbers are read from each process's metrics, so they cannot differ from those.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use url::form_urlencoded;

use super::faults;

/// The API server's path for a [`Query`] that only reads, with the parameter [`VIEW`]. The path is that of the metrics,
/// so the same permission covers both.
pub const READ_PATH: &str = "/metrics";
/// The parameter that selects the [`Report`] at [`READ_PATH`].
pub const VIEW: (&str, &str) = ("view", "actors");
/// The API server's path for a [`Query`] that crashes an actor.
pub const CRASH_PATH: &str = "/debug/actors/crash";
/// The API server's path at which a process receives queries, one per line. It responds in the body of its request.
pub const STREAM_PATH: &str = "/debug/actors/stream";

static PROCESS: OnceLock<Query> = OnceLock::new();

/// Selects replicas, and optionally an actor to crash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// Only the replicas of this service.
    pub service: Option<String>,
    /// Only the replicas with this name.
    pub replica: Option<String>,
    /// The kind or the name of an actor to crash.
    pub crash: Option<String>,
}

/// The response to a [`Query`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The selected replicas.
    pub replicas: Vec<Replica>,
    /// Why this user may not crash an actor. It is absent if they may.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crash_refusal: Option<String>,
}

/// One process of a service.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Replica {
    /// The service's name.
    pub service: String,
    /// The name of its node or store member, or else its host name and process ID.
    pub name: String,
    /// Why it could not be read, in which case it lists no actors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unread: Option<String>,
    /// When it was read, by its own clock, in seconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sampled_at: Option<f64>,
    /// The name of the actor that the query has crashed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crashed: Option<String>,
    /// Each kind of actor, by name.
    pub actors: Vec<Statistics>,
}

/// The totals of one kind of actor, since its process started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Statistics {
    /// The kind of actor.
    pub name: String,
    /// The messages that are waiting now.
    pub mailbox_depth: u64,
    /// The messages that were handled.
    pub handled: u64,
    /// The time that their handlers took.
    pub handling_seconds: f64,
    /// The restarts after a panic.
    pub restarts: u64,
    /// The messages handled per second, which [`Report::add_rates`] derives from two reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
}

pub(crate) fn set_process(service: &str, replica: String) {
    PROCESS.get_or_init(|| Query { service: Some(service.to_owned()), replica: Some(replica), crash: None });
}

// === impl Query ===

impl Query {
    /// The query that selects this process, if it runs as a service.
    #[must_use]
    pub fn for_this_process() -> Option<&'static Self> {
        PROCESS.get()
    }

    /// Reads a URL's query, and ignores other parameters.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut parameters: BTreeMap<String, String> = form_urlencoded::parse(text.as_bytes()).into_owned().collect();
        Self {
            service: parameters.remove("service"),
            replica: parameters.remove("replica"),
            crash: parameters.remove("crash"),
        }
    }

    /// The URL's query, which is one line.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = form_urlencoded::Serializer::new(String::new());
        text.append_pair(VIEW.0, VIEW.1);
        for (name, value) in [("service", &self.service), ("replica", &self.replica), ("crash", &self.crash)] {
            if let Some(value) = value {
                text.append_pair(name, value);
            }
        }
        text.finish()
    }

    /// Whether it can select replicas of this service.
    #[must_use]
    pub fn selects_service(&self, service: &str) -> bool {
        self.service.as_ref().is_none_or(|wanted| wanted == service)
    }

    /// Whether it selects this replica.
    #[must_use]
    pub fn selects(&self, service: &str, replica: &str) -> bool {
        self.selects_service(service) && self.replica.as_ref().is_none_or(|wanted| wanted == replica)
    }

    /// Executes the query in this process, and returns `None` if it selects another. The caller has authorized it.
    pub async fn execute(&self) -> Option<Replica> {
        let process = Self::for_this_process()?;
        let service = process.service.clone()?;
        let name = process.replica.clone()?;
        if !self.selects(&service, &name) {
            return None;
        }

        let crashed = match &self.crash {
            Some(actor) => faults::crash_one(actor).await,
            None => None,
        };
        let actors = statistics(&trireme_telemetry::metrics_text());
        let sampled_at = SystemTime::UNIX_EPOCH.elapsed().ok().map(|time| time.as_secs_f64());
        Some(Replica { service, name, unread: None, sampled_at, crashed, actors })
    }
}

/// Extracts the actors' series from a process's metrics.
fn statistics(metrics: &str) -> Vec<Statistics> {
    let mut actors = BTreeMap::<&str, Statistics>::new();
    for line in metrics.lines() {
        let Some(series) = line.strip_prefix("trireme_actor_") else { continue };
        let Some((metric, rest)) = series.split_once("{actor=\"") else { continue };
        let Some((name, value)) = rest.split_once("\"} ") else { continue };
        let Ok(value) = value.parse::<f64>() else { continue };
        if metric.ends_with("_bucket") {
            continue;
        }

        let actor = actors.entry(name).or_insert_with(|| Statistics { name: name.to_owned(), ..Statistics::default() });
        match metric {
            "mailbox_depth" => actor.mailbox_depth = value as u64,
            "handling_duration_seconds_count" => actor.handled = value as u64,
            "handling_duration_seconds_sum" => actor.handling_seconds = value,
            "restarts_total" => actor.restarts = value as u64,
            _ => {}
        }
    }
    actors.into_values().collect()
}

// === impl Replica ===

impl Replica {
    /// A replica that could not be read.
    pub fn unread(service: &str, name: &str, reason: impl Into<String>) -> Self {
        Self { service: service.to_owned(), name: name.to_owned(), unread: Some(reason.into()), ..Self::default() }
    }

    /// Its service and its name, which identify it.
    #[must_use]
    pub fn key(&self) -> (&str, &str) {
        (&self.service, &self.name)
    }
}

// === impl Report ===

impl Report {
    /// Sets the rate of each actor that an earlier report has too, unless its process has restarted since.
    pub fn add_rates(&mut self, earlier: &Self) {
        for replica in &mut self.replicas {
            let Some(before) = earlier.replicas.iter().find(|before| before.key() == replica.key()) else { continue };
            let (Some(start), Some(end)) = (before.sampled_at, replica.sampled_at) else { continue };
            for actor in &mut replica.actors {
                if let Some(before) = before.actors.iter().find(|before| before.name == actor.name)
                    && let Some(handled) = actor.handled.checked_sub(before.handled)
                    && end > start
                {
                    actor.rate = Some(handled as f64 / (end - start));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(sampled_at: f64, handled: u64) -> Report {
        let metrics = format!(
            r#"# TYPE trireme_actor_mailbox_depth gauge
trireme_actor_mailbox_depth{{actor="dns zone"}} 2
trireme_actor_restarts_total{{actor="dns zone"}} 1
trireme_actor_handling_duration_seconds_bucket{{actor="dns zone",le="0.5"}} 7
trireme_actor_handling_duration_seconds_sum{{actor="dns zone"}} 0.25
trireme_actor_handling_duration_seconds_count{{actor="dns zone"}} {handled}"#
        );
        let replica = Replica { sampled_at: Some(sampled_at), actors: statistics(&metrics), ..Replica::default() };
        Report { replicas: vec![replica], crash_refusal: None }
    }

    #[test]
    fn statistics_and_rates_follow_from_the_metrics() {
        let mut later = report(12.0, 30);
        later.add_rates(&report(10.0, 10));
        let name = "dns zone".to_owned();
        let expected =
            Statistics { name, mailbox_depth: 2, handled: 30, handling_seconds: 0.25, restarts: 1, rate: Some(10.0) };
        assert_eq!(later.replicas[0].actors, [expected]);

        let mut restarted = report(14.0, 3);
        restarted.add_rates(&later);
        assert_eq!(restarted.replicas[0].actors[0].rate, None);
    }

    #[test]
    fn a_query_is_one_line_whatever_it_names() {
        let query = Query { service: Some("a&crash=b".into()), replica: None, crash: Some("dns zone\n".into()) };
        assert!(!query.encode().contains('\n'));
        assert_eq!(Query::parse(&query.encode()), query);
    }
}
