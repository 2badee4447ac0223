//! The problems that a process reports in its metrics, because they must not make it unready: a restart or a blocked
//! rollout would not fix them.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tokio::net::TcpStream;
use trireme_cluster::ReadinessCheck;
use trireme_machine::process::probe::{self, CHECK_TIMEOUT};

const SERVICES: [&str; 3] = ["store", "controllers", "scheduler"];
/// The maximum number of names in one message.
const MAX_NAMES: usize = 5;

/// Reads the metrics of a process of this service, if it has such gauges.
pub(super) async fn problems(service: &str, check: &ReadinessCheck) -> Vec<String> {
    let (true, ReadinessCheck::Http(address, port)) = (SERVICES.contains(&service), check) else { return Vec::new() };
    let fetch = async {
        let request = http::Request::get("/metrics").body(Bytes::new())?;
        let response = probe::send(TcpStream::connect((*address, *port)).await?, request).await?;
        ensure!(response.status().is_success(), "{}", response.status());
        Ok(parse(&String::from_utf8_lossy(response.body())))
    };
    let result = tokio::time::timeout(CHECK_TIMEOUT * 2, fetch).await.context("no response").flatten();
    result.unwrap_or_else(|error| vec![format!("/metrics: {error:#}")])
}

fn parse(metrics: &str) -> Vec<String> {
    let samples = metrics.lines().filter_map(|line| line.rsplit_once(' '));
    let raised = samples.filter(|(_, value)| value.parse().is_ok_and(|value: f64| value > 0.0));
    let (mut problems, mut stalled) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (series, _) in raised {
        let label = |name: &str| series.split_once(&format!("{name}=\""))?.1.split('"').next();
        if series == "trireme_store_quota_exceeded" {
            let remedy = "delete objects and wait for compaction, or raise --set store.quota-backend-bytes";
            problems.push(format!("the data exceeds the quota, so writes are rejected; {remedy}"));
        } else if series.starts_with("trireme_stalled{") {
            stalled.entry(label("kind").unwrap_or_default()).or_default().extend(label("name"));
        }
    }
    for (kind, mut names) in stalled {
        names.sort_unstable();
        let more = names.split_off(names.len().min(MAX_NAMES)).len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        problems.push(format!("stalled {kind}: {}{more}", names.join(", ")));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raised_gauges_are_grouped_by_kind() {
        let mut metrics =
            "# TYPE trireme_stalled gauge\ntrireme_store_quota_exceeded 0\nworkqueue_depth{name=\"job\"} 3\n\
            trireme_stalled{kind=\"cache\",name=\"pods\"} 2\ntrireme_stalled{kind=\"cache\",name=\"nodes\"} 0\n"
                .to_owned();
        metrics.extend("gfedcba".chars().map(|name| format!("trireme_stalled{{name=\"{name}\",kind=\"queue\"}} 1\n")));
        assert_eq!(parse(&metrics), ["stalled cache: pods", "stalled queue: a, b, c, d, e and 2 more"]);
    }
}
