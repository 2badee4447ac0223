//! Gathers the facts about an object or a namespace, and applies the rules to them.
//!
//! It reads the object, then the `lists` that its kind always needs, and then the `evidence` that the rules request,
//! part of which is `recorded`.

mod evidence;
mod lists;
mod recorded;

use http::{HeaderMap, header};
use jiff::{Timestamp, fmt::rfc2822};
use trireme_diagnosis::{Call, Facts, Object, Outcome, Purpose, Relation, Report, Scan, Subject, is_store_check};

use crate::access::{Api, Resource, Resources, escape};

/// Diagnoses an object. With a `client`, it must be a Service or a Pod, and connections from that client are diagnosed.
pub async fn explain(api: &Api, resources: &Resources, mut facts: Facts, client: Option<&Object>) -> Report {
    let rules = |facts: &Facts| match client {
        Some(client) => trireme_diagnosis::diagnose_connection(facts, client),
        None => trireme_diagnosis::report(facts),
    };
    evidence::settle(api, resources, &mut facts, evidence::BUDGET, rules).await
}

/// Diagnoses an object, and also returns its graph.
pub async fn explore(api: &Api, resources: &Resources, mut facts: Facts) -> (Report, Vec<Relation>) {
    let rules = |facts: &Facts| (trireme_diagnosis::report(facts), trireme_diagnosis::relations(facts));
    evidence::settle(api, resources, &mut facts, evidence::BUDGET, rules).await
}

/// Diagnoses everything in a namespace, or in the cluster if that is empty.
pub async fn scan(api: &Api, resources: &Resources, namespace: &str) -> Scan {
    let mut facts = Facts::new(Timestamp::now(), Subject { namespace: namespace.to_owned(), ..Subject::default() });
    facts.expired = api.expired_credential.clone();
    // Without Pods there is nothing to scan.
    let pods = format!("{}/pods", lists::scope("api/v1", namespace));
    let first = format!("{pods}?limit=1");
    let (result, failing) = tokio::join!(api.get(&first), failing_checks(api));
    facts.failing = failing;
    match result {
        Ok(response) => {
            facts.now = server_time(&response.headers).unwrap_or(facts.now);
            lists::add_all(api, &mut facts, &lists::for_scan(resources, namespace), lists::SCAN_PAGES).await;
        }
        Err(outcome) => facts.calls.push(Call { request: format!("GET {pods}"), purpose: Purpose::Subject, outcome }),
    }
    evidence::settle(api, resources, &mut facts, evidence::SCAN_BUDGET, trireme_diagnosis::scan).await
}

/// Reads an object and the lists that its kind needs.
pub async fn facts(api: &Api, resources: &Resources, resource: &Resource, namespace: &str, name: &str) -> Facts {
    let subject = Subject { kind: lists::kind_of(resource), namespace: namespace.to_owned(), name: name.to_owned() };
    let mut facts = Facts::new(Timestamp::now(), subject);
    facts.expired = api.expired_credential.clone();
    let path = resource.path(namespace, name);
    let uncached = format!("{path}?timeout=4s");
    let (result, failing) = tokio::join!(api.get(&uncached), failing_checks(api));
    facts.failing = failing;
    // If the store is unavailable, the API server still has its cache.
    let is_down =
        matches!(&result, Err(Outcome::Timeout(_))) || matches!(&result, Err(Outcome::Refused(s)) if s.code >= 500);
    let result = match result {
        Err(first_error) if is_down => api.get(&format!("{path}?resourceVersion=0")).await.map_err(|_| first_error),
        result => result,
    };
    match result {
        Ok(response) => {
            // Heartbeats are stamped by the cluster's clocks, not the caller's.
            facts.now = server_time(&response.headers).unwrap_or(facts.now);
            facts.add_some(&lists::kind_of(resource), [lists::with_kind(response.body, resource)]);
        }
        Err(outcome) => {
            let request = format!("GET {path}");
            facts.calls.push(Call { request, purpose: Purpose::Subject, outcome });
            find_in_other_namespaces(api, resource, name, &mut facts).await;
            return facts;
        }
    }
    // Without its store, an API server responds slowly and with stale data.
    if is_down || facts.failing.iter().any(|check| is_store_check(check)) {
        return facts;
    }
    let related = lists::for_object(resources, resource, &facts);
    lists::add_all(api, &mut facts, &related, lists::PAGES).await;
    if trireme_diagnosis::needs_other_pods(&facts) {
        // Without permission for this, the diagnosis only lacks the other Pod's name.
        (facts.other_pods, _) = lists::read(api, "/api/v1/pods", lists::PAGES).await;
    }
    facts
}

/// When the API server sent a response, by its own clock.
fn server_time(headers: &HeaderMap) -> Option<Timestamp> {
    rfc2822::DateTimeParser::new().parse_timestamp(headers.get(header::DATE)?).ok()
}

/// Looks for an object of that name in another namespace.
async fn find_in_other_namespaces(api: &Api, resource: &Resource, name: &str, facts: &mut Facts) {
    if !resource.namespaced {
        return;
    }
    let path = format!("{}?fieldSelector=metadata.name%3D{}&limit=10", resource.path("", ""), escape(name));
    if let Ok(response) = api.get(&path).await {
        facts.add_some(&lists::kind_of(resource), lists::items(response.body));
    }
}

/// The health checks that the API server reports as failing.
pub async fn failing_checks(api: &Api) -> Vec<String> {
    api.get_text("/readyz?verbose").await.map(|body| parse_failing_checks(&body)).unwrap_or_default()
}

/// Extracts the check names from lines like `[-]etcd failed: reason withheld`.
fn parse_failing_checks(body: &str) -> Vec<String> {
    let failed = body.lines().filter_map(|line| line.strip_prefix("[-]")?.split_whitespace().next());
    failed.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_time_comes_from_the_date_header() {
        let mut headers = HeaderMap::new();
        assert_eq!(server_time(&headers), None);
        headers.insert(header::DATE, http::HeaderValue::from_static("Thu, 01 Jan 2026 01:00:00 GMT"));
        assert_eq!(server_time(&headers), Some("2026-01-01T01:00:00Z".parse().unwrap()));
    }

    #[test]
    fn parses_failing_check_names() {
        let body = "[+]ping ok\n[-]etcd failed: reason withheld\n[+]informer-sync ok\nreadyz check failed\n";
        assert_eq!(parse_failing_checks(body), ["etcd"]);
    }
}
