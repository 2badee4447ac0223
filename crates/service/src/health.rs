//! Named health checks, with the output format of Kubernetes' components.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

use crate::endpoints::EndpointResponse;

/// The timeout of a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

type CheckFuture = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;
type Check = Arc<dyn Fn() -> CheckFuture + Send + Sync>;

/// The endpoints that include a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// `/livez`, `/readyz` and `/healthz`: a restart may fix a failure.
    Live,
    /// `/readyz` only: the service should receive no requests while it fails.
    Ready,
}

/// The checks of a process. Clones share them.
#[derive(Clone)]
pub struct Health {
    checks: Arc<RwLock<Vec<Entry>>>,
}

#[derive(Clone)]
struct Entry {
    name: String,
    scope: Scope,
    check: Check,
    /// The results so far, by endpoint.
    results: Arc<Mutex<BTreeMap<String, Results>>>,
}

#[derive(Clone, Copy, Default)]
struct Results {
    is_passing: bool,
    successes: u64,
    errors: u64,
}

/// A check whose result is set explicitly with [`Flag::pass`] and [`Flag::fail`].
#[derive(Clone, Debug)]
pub struct Flag {
    state: Arc<RwLock<Result<(), String>>>,
}

impl Health {
    /// Starts with `ping`, which always passes, and `shutdown`, which fails `/readyz` once the token is cancelled.
    #[must_use]
    pub fn new(shutdown: CancellationToken) -> Self {
        let health = Self { checks: Arc::default() };
        health.add("ping", Scope::Live, || async { Ok(()) });
        let shutting_down = Arc::new(AtomicBool::new(false));
        health.add("shutdown", Scope::Ready, move || {
            shutting_down.fetch_or(shutdown.is_cancelled(), Ordering::Relaxed);
            let shutting_down = shutting_down.load(Ordering::Relaxed);
            async move { if shutting_down { Err("process is shutting down".to_owned()) } else { Ok(()) } }
        });
        health
    }

    /// Adds a check, replacing any with the same name.
    pub fn add<C, F>(&self, name: impl Into<String>, scope: Scope, check: C)
    where
        C: Fn() -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        let check: Check = Arc::new(move || Box::pin(check()));
        let entry = Entry { name: name.into(), scope, check, results: Arc::default() };
        let mut checks = self.checks.write();
        match checks.iter_mut().find(|other| other.name == entry.name) {
            Some(other) => *other = entry,
            // `shutdown` stays last, as upstream prints it.
            None => {
                let at = checks.iter().position(|other| other.name == "shutdown").unwrap_or(checks.len());
                checks.insert(at, entry);
            }
        }
    }

    /// Adds a check that fails until its [`Flag`] is set.
    pub fn add_manual_check(&self, name: impl Into<String>, scope: Scope) -> Flag {
        let flag = Flag { state: Arc::new(RwLock::new(Err("not yet".to_owned()))) };
        let state = Arc::clone(&flag.state);
        self.add(name, scope, move || {
            let result = state.read().clone();
            async move { result }
        });
        flag
    }

    /// Whether all checks of `/readyz` pass.
    #[cfg(test)]
    async fn ready(&self) -> bool {
        self.respond("readyz", None, "").await.is_some_and(|response| response.status == 200)
    }

    /// Serves `/livez`, `/readyz` or `/healthz`, including `/livez/<check>`. Returns `None` for other paths.
    pub fn handle<'a>(&'a self, path: &'a str, query: &'a str) -> BoxFuture<'a, Option<EndpointResponse>> {
        Box::pin(async move {
            let path = path.strip_prefix('/')?;
            let (endpoint, check) = match path.split_once('/') {
                Some((endpoint, "")) => (endpoint, None),
                Some((endpoint, check)) => (endpoint, Some(check)),
                None => (path, None),
            };
            self.respond(endpoint, check, query).await
        })
    }

    /// The results of the checks that were requested so far, as upstream's `/metrics/slis` reports them.
    pub(crate) fn sli_metrics(&self) -> String {
        let mut gauges = "# TYPE kubernetes_healthcheck gauge\n".to_owned();
        let mut counters = "# TYPE kubernetes_healthchecks_total counter\n".to_owned();
        for Entry { name, results, .. } in self.checks.read().iter() {
            for (endpoint, results) in results.lock().iter() {
                let value = u8::from(results.is_passing);
                gauges += &format!("kubernetes_healthcheck{{name={name:?},type={endpoint:?}}} {value}\n");
                for (status, count) in [("success", results.successes), ("error", results.errors)] {
                    let labels = format!("name={name:?},status={status:?},type={endpoint:?}");
                    counters += &format!("kubernetes_healthchecks_total{{{labels}}} {count}\n");
                }
            }
        }
        gauges + &counters
    }

    async fn respond(&self, endpoint: &str, check: Option<&str>, query: &str) -> Option<EndpointResponse> {
        let live_only = match endpoint {
            "livez" | "healthz" => true,
            "readyz" => false,
            _ => return None,
        };
        let mut checks = self.checks.read().clone();
        checks.retain(|entry| entry.scope == Scope::Live || !live_only);
        if let Some(name) = check {
            let entry = checks.into_iter().find(|entry| entry.name == name)?;
            return Some(match entry.run(endpoint).await {
                Ok(()) => EndpointResponse::text(200, "ok"),
                Err(error) => EndpointResponse::text(500, format!("internal server error: {error}\n")),
            });
        }
        Some(summary(endpoint, &checks, query).await)
    }
}

impl Entry {
    async fn run(&self, endpoint: &str) -> Result<(), String> {
        let result = tokio::time::timeout(CHECK_TIMEOUT, (self.check)())
            .await
            .unwrap_or_else(|_| Err(format!("timed out after {CHECK_TIMEOUT:?}")));
        let mut results = self.results.lock();
        let results = results.entry(endpoint.to_owned()).or_default();
        results.is_passing = result.is_ok();
        *(if result.is_ok() { &mut results.successes } else { &mut results.errors }) += 1;
        result
    }
}

async fn summary(endpoint: &str, checks: &[Entry], query: &str) -> EndpointResponse {
    let query: Vec<(String, String)> =
        url::form_urlencoded::parse(query.as_bytes()).map(|(k, v)| (k.into_owned(), v.into_owned())).collect();
    // As upstream, each value is a single name.
    let excluded: BTreeSet<&str> = values(&query, "exclude").collect();

    // Several checks may wait for the same silent peer. In sequence, their timeouts would outlast the client's.
    let results = join_all(checks.iter().map(|entry| async {
        if excluded.contains(entry.name.as_str()) { None } else { Some(entry.run(endpoint).await) }
    }))
    .await;

    let mut unmatched = excluded.clone();
    let mut lines = String::new();
    let mut failed = Vec::new();
    for (entry, result) in checks.iter().zip(results) {
        let name = &entry.name;
        let Some(result) = result else {
            unmatched.remove(name.as_str());
            lines += &format!("[+]{name} excluded: ok\n");
            continue;
        };
        match result {
            Ok(()) => lines += &format!("[+]{name} ok\n"),
            Err(error) => {
                // This endpoint is public, so the reason appears only on the check's own endpoint and in the log.
                lines += &format!("[-]{name} failed: reason withheld\n");
                failed.push(format!("{name}: {error}"));
            }
        }
    }
    if !unmatched.is_empty() {
        let names: Vec<String> = unmatched.iter().map(|name| format!("{name:?}")).collect();
        lines += &format!("warn: some health checks cannot be excluded: no matches for {}\n", names.join(","));
    }
    if !failed.is_empty() {
        tracing::debug!(endpoint, failed = failed.join("; "), "health check failed");
        return EndpointResponse::text(500, format!("{lines}{endpoint} check failed\n"));
    }
    if values(&query, "verbose").next().is_some() {
        EndpointResponse::text(200, format!("{lines}{endpoint} check passed\n"))
    } else {
        EndpointResponse::text(200, "ok")
    }
}

fn values<'a>(query: &'a [(String, String)], key: &'a str) -> impl Iterator<Item = &'a str> {
    query.iter().filter(move |(k, _)| k == key).map(|(_, value)| value.as_str())
}

// === impl Flag ===

impl Flag {
    /// The check passes from now on.
    pub fn pass(&self) {
        *self.state.write() = Ok(());
    }

    /// The check fails from now on.
    pub fn fail(&self, reason: impl Into<String>) {
        *self.state.write() = Err(reason.into());
    }

    /// Whether the check currently passes.
    #[must_use]
    pub fn get(&self) -> bool {
        self.state.read().is_ok()
    }
}

impl std::fmt::Debug for Health {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.checks.read().iter().map(|entry| entry.name.clone())).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn get(health: &Health, path: &str, query: &str) -> (u16, String) {
        let response = health.handle(path, query).await.unwrap();
        (response.status, response.body)
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeouts_of_checks_do_not_add_up() {
        let health = Health::new(CancellationToken::new());
        for name in ["etcd", "etcd-readiness"] {
            health.add(name, Scope::Ready, std::future::pending);
        }

        let started = tokio::time::Instant::now();
        let (status, _) = get(&health, "/readyz", "").await;
        assert_eq!((status, started.elapsed()), (500, CHECK_TIMEOUT));
    }

    #[tokio::test]
    async fn results_are_counted_by_endpoint() {
        let health = Health::new(CancellationToken::new());
        let etcd = health.add_manual_check("etcd", Scope::Live);
        get(&health, "/livez", "").await;
        get(&health, "/readyz", "").await;
        etcd.pass();
        get(&health, "/readyz/etcd", "").await;
        let text = health.sli_metrics();
        for line in [
            r#"kubernetes_healthcheck{name="etcd",type="livez"} 0"#,
            r#"kubernetes_healthcheck{name="etcd",type="readyz"} 1"#,
            r#"kubernetes_healthchecks_total{name="etcd",status="error",type="readyz"} 1"#,
            r#"kubernetes_healthchecks_total{name="etcd",status="success",type="readyz"} 1"#,
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is not in {text}");
        }
    }

    #[tokio::test]
    async fn output_matches_upstream() {
        let shutdown = CancellationToken::new();
        let health = Health::new(shutdown.clone());
        let etcd = health.add_manual_check("etcd", Scope::Live);
        let informers = health.add_manual_check("informer-sync", Scope::Ready);
        etcd.pass();

        assert_eq!(get(&health, "/livez", "").await, (200, "ok".to_owned()));
        assert_eq!(
            get(&health, "/livez", "verbose").await,
            (200, "[+]ping ok\n[+]etcd ok\nlivez check passed\n".to_owned())
        );
        assert_eq!(
            get(&health, "/readyz", "").await,
            (
                500,
                "[+]ping ok\n[+]etcd ok\n[-]informer-sync failed: reason withheld\n[+]shutdown ok\nreadyz check failed\n"
                    .to_owned()
            )
        );
        assert_eq!(
            get(&health, "/readyz", "verbose&exclude=informer-sync&exclude=nothing").await,
            (
                200,
                "[+]ping ok\n[+]etcd ok\n[+]informer-sync excluded: ok\n[+]shutdown ok\nwarn: some health checks cannot be \
                 excluded: no matches for \"nothing\"\nreadyz check passed\n"
                    .to_owned()
            )
        );
        // A check that is named twice counts once, and commas are part of a name.
        assert_eq!(
            get(&health, "/livez", "verbose&exclude=etcd&exclude=etcd&exclude=b,a").await.1,
            "[+]ping ok\n[+]etcd excluded: ok\nwarn: some health checks cannot be excluded: no matches for \"b,a\"\n\
             livez check passed\n"
        );
        assert_eq!(
            get(&health, "/readyz/informer-sync", "").await,
            (500, "internal server error: not yet\n".to_owned())
        );
        informers.pass();
        assert!(health.ready().await);
        shutdown.cancel();
        assert!(!health.ready().await);
        assert_eq!(get(&health, "/healthz", "").await.0, 200);
        assert!(health.handle("/livez/unknown", "").await.is_none());
        assert!(health.handle("/api", "").await.is_none());
    }
}
