//! `/debug/api_priority_and_fairness/…`: tables of levels, queues and waiting requests.
//!
//! The columns are upstream's, including a misspelt one. Executing requests are counted but not listed.

use std::sync::Arc;

use trireme_machinery::duration;
use trireme_machinery::gvk::api_version;

use super::FlowControl;
use super::level::{Level, WaitHandle, WaitingRequest};
use super::queue::{Cost, Queue, Work};
use crate::types::{Body, DocumentResponse, Documents, RawResponse, Request, RequestInfo};

const PATH_PREFIX: &str = "/debug/api_priority_and_fairness/";
/// The minimum column width, including padding.
const MIN_COLUMN_WIDTH: usize = 8;

const LEVEL_COLUMNS: [&str; 10] = [
    "PriorityLevelName",
    "ActiveQueues",
    "IsIdle",
    "IsQuiescing",
    "WaitingRequests",
    "ExecutingRequests",
    "DispatchedRequests",
    "RejectedRequests",
    "TimedoutRequests",
    "CancelledRequests",
];
const QUEUE_COLUMNS: [&str; 9] = [
    "PriorityLevelName",
    "Index",
    "PendingRequests",
    "ExecutingRequests",
    "SeatsInUse",
    "NextDispatchR",
    "InitialSeatsSum",
    "MaxSeatsSum",
    "TotalWorkSum",
];
const REQUEST_COLUMNS: [&str; 10] = [
    "PriorityLevelName",
    "FlowSchemaName",
    "QueueIndex",
    "RequestIndexInQueue",
    "FlowDistingsher",
    "ArriveTime",
    "InitialSeats",
    "FinalSeats",
    "AdditionalLatency",
    "StartTime",
];
/// The extra columns for `includeRequestDetails`.
const DETAIL_COLUMNS: [&str; 8] =
    ["UserName", "Verb", "APIPath", "Namespace", "Name", "APIVersion", "Resource", "SubResource"];
/// The start time shown for a request that is still waiting.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

type Row = Vec<String>;

/// A priority level that exists, or was removed and still has requests.
pub(super) struct LevelStatus {
    pub(super) level: Arc<Level>,
    /// Whether it is removed when its last request finishes.
    pub(super) quiescing: bool,
}

/// The debug endpoints.
pub(crate) struct DebugEndpoints(pub(crate) FlowControl);

impl Documents for DebugEndpoints {
    fn handle(&self, request: &Request) -> Option<DocumentResponse> {
        let levels = self.0.inner.levels.load();
        let rows = match request.info.path.strip_prefix(PATH_PREFIX)? {
            "dump_priority_levels" => levels.iter().map(level_row).collect(),
            "dump_queues" => levels.iter().flat_map(queue_rows).collect(),
            "dump_requests" => {
                let include_details = request.param("includeRequestDetails").is_some_and(|value| !value.is_empty());
                let extra_columns: &[&str] = if include_details { &DETAIL_COLUMNS } else { &[] };
                let rows = levels.iter().flat_map(|status| request_rows(status, include_details)).collect();
                return Some(table_response(&[&REQUEST_COLUMNS[..], extra_columns].concat(), rows));
            }
            _ => return None,
        };
        let header: &[&str] = if request.info.path.ends_with("levels") { &LEVEL_COLUMNS } else { &QUEUE_COLUMNS };
        Some(table_response(header, rows))
    }
}

fn level_row(LevelStatus { level, quiescing }: &LevelStatus) -> Row {
    let (active, waiting, running) = level.inspect(|queues| {
        let active = queues.busy_queues().values().filter(|queue| !queue.waiting.is_empty()).count();
        (active, queues.waiting(), queues.running())
    });
    let idle = waiting == 0 && running == 0;
    let mut row = vec![level.name.clone(), active.to_string(), idle.to_string(), quiescing.to_string()];
    row.extend([waiting, running].map(|count| count.to_string()));
    row.extend(level.request_counts(waiting).map(|count| count.to_string()));
    row
}

/// Idle queues with a higher index are not listed.
const MAX_IDLE_ROWS: usize = 1024;

fn queue_rows(LevelStatus { level, .. }: &LevelStatus) -> Vec<Row> {
    let row = |(index, queue): (usize, &Queue<WaitHandle>)| {
        let seats = |count: fn(Cost) -> usize| queue.waiting.iter().map(|entry| count(entry.cost)).sum::<usize>();
        vec![
            level.name.clone(),
            index.to_string(),
            queue.waiting.len().to_string(),
            queue.running.to_string(),
            queue.seats.to_string(),
            seat_seconds(queue.next_dispatch),
            seats(|cost| cost.seats).to_string(),
            seats(Cost::max_seats).to_string(),
            seat_seconds(queue.waiting_work),
        ]
    };
    level.inspect(|queues| {
        let (busy, idle) = (queues.busy_queues(), Queue::new(0));
        let first = 0..queues.specified_queues().min(MAX_IDLE_ROWS);
        let indices = first.clone().chain(busy.range(first.end..).map(|(index, _)| *index));
        indices.map(|index| row((index, busy.get(&index).unwrap_or(&idle)))).collect()
    })
}

fn request_rows(LevelStatus { level, .. }: &LevelStatus, include_details: bool) -> Vec<Row> {
    level.inspect(|queues| {
        let waiting = queues.busy_queues().iter();
        let waiting = waiting
            .flat_map(|(index, queue)| queue.waiting.iter().enumerate().map(move |(at, entry)| (index, at, entry)));
        waiting
            .map(|(queue_index, at, entry)| {
                let WaitingRequest { schema, flow, user, info, arrived_at } = &entry.waiter.request;
                let latency_nanos = i64::try_from(entry.cost.additional_latency.as_nanos()).unwrap_or(i64::MAX);
                let mut row = vec![
                    level.name.clone(),
                    schema.clone(),
                    queue_index.to_string(),
                    at.to_string(),
                    flow.clone(),
                    arrived_at.to_string(),
                    entry.cost.seats.to_string(),
                    entry.cost.final_seats.to_string(),
                    duration::format(latency_nanos),
                    ZERO_TIME.to_owned(),
                ];
                if include_details {
                    let version = api_version(&info.group, &info.version);
                    let RequestInfo { verb, path, namespace, name, resource, subresource, .. } = info;
                    let cells = [user, verb, path, namespace, name, &version, resource, subresource];
                    row.extend(cells.into_iter().cloned());
                }
                row
            })
            .collect()
    })
}

/// Seat-seconds in upstream's format.
fn seat_seconds(work: Work) -> String {
    /// Upstream counts in steps of ten nanoseconds.
    const STEPS_PER_SECOND: Work = 100_000_000;
    let steps = (work / 10).max(0);
    format!("{}.{:08}ss", steps / STEPS_PER_SECOND, steps % STEPS_PER_SECOND)
}

fn table_response(header: &[&str], rows: Vec<Row>) -> DocumentResponse {
    let mut all_rows: Vec<Row> = vec![header.iter().map(ToString::to_string).collect()];
    all_rows.extend(rows);
    DocumentResponse::Raw(RawResponse {
        code: 200,
        content_type: "text/plain; charset=utf-8".to_owned(),
        headers: Vec::new(),
        body: Body::Full(table(&all_rows).into()),
    })
}

/// Formats comma-separated cells in aligned columns.
fn table(rows: &[Row]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or_default();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count() + ", ".len()).max().unwrap_or_default().max(MIN_COLUMN_WIDTH)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for row in rows {
        for (column, cell) in row.iter().enumerate() {
            if column + 1 == row.len() {
                text.push_str(cell);
                continue;
            }
            let (cell, width) = (format!("{cell},"), widths[column]);
            text.push_str(&format!("{cell:<width$}"));
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use futures::poll;
    use tokio::time::Instant;

    use super::*;
    use crate::flowcontrol::deck::Deck;
    use crate::flowcontrol::queues::QueuingPolicy;

    fn read(endpoints: &DebugEndpoints, endpoint: &str, details: &str) -> Vec<Vec<String>> {
        let info = RequestInfo::parse("GET", &format!("{PATH_PREFIX}{endpoint}"), false, None);
        let query = vec![("includeRequestDetails".to_owned(), details.to_owned())];
        let Some(DocumentResponse::Raw(response)) = endpoints.handle(&Request { info, query, ..Request::default() })
        else {
            panic!()
        };
        let Body::Full(body) = response.body else { panic!() };
        let text = String::from_utf8(body.to_vec()).unwrap();
        text.lines().map(|line| line.split(',').map(|cell| cell.trim().to_owned()).collect()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn dumps_levels_queues_and_waiting_requests() {
        let level = Level::new("l", QueuingPolicy::Queue(Deck::new(1, 1), 2), 1);
        let control = FlowControl::new(Vec::new());
        control.inner.levels.store(Arc::new(vec![LevelStatus { level: level.clone(), quiescing: false }]));
        let endpoints = DebugEndpoints(control);
        let deadline = Instant::now() + Duration::from_secs(9);
        let info = RequestInfo::parse("GET", "/apis/apps/v1/namespaces/a/deployments", false, None);
        let request = || WaitingRequest {
            schema: "s".to_owned(),
            flow: "f".to_owned(),
            user: "u".to_owned(),
            info: info.clone(),
            arrived_at: jiff::Timestamp::UNIX_EPOCH,
        };
        let _seat = level.acquire_seats(0, Cost::seats(1), deadline, request, || ()).await.unwrap();
        let mut cancelled = Box::pin(level.acquire_seats(0, Cost::seats(1), deadline, request, || ()));
        assert!(poll!(&mut cancelled).is_pending());
        drop(cancelled);
        let mut waiting = pin!(level.acquire_seats(0, Cost::seats(1), deadline, request, || ()));
        assert!(poll!(&mut waiting).is_pending());
        let levels = read(&endpoints, "dump_priority_levels", "");
        assert_eq!(levels[0], LEVEL_COLUMNS);
        assert_eq!(levels[1], ["l", "1", "false", "false", "1", "1", "1", "0", "0", "1"]);
        let queues = read(&endpoints, "dump_queues", "");
        assert_eq!((queues.len(), &queues[1][..5]), (2, &["l", "0", "1", "1", "1"].map(str::to_owned)[..]));
        assert_eq!(queues[1][8], "0.00300000ss");
        let requests = read(&endpoints, "dump_requests", "");
        assert_eq!(requests[1], ["l", "s", "0", "0", "f", "1970-01-01T00:00:00Z", "1", "0", "0s", ZERO_TIME]);
        let details = read(&endpoints, "dump_requests", "1");
        assert_eq!(details[0].len(), 18);
        assert_eq!(
            details[1][10..],
            ["u", "list", "/apis/apps/v1/namespaces/a/deployments", "a", "", "apps/v1", "deployments", ""]
        );
    }

    /// The output of Go's tabwriter.
    #[test]
    fn columns_fit_their_cells() {
        let rows = [["Name", "Much longer", "Last"], ["a", "b", "c"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table(&rows), "Name,   Much longer, Last\na,      b,           c\n");
    }
}
