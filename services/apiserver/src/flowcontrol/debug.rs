//! `/debug/api_priority_and_fairness/…`: tables of levels, queues and waiting requests.
//!
//! The columns are upstream's, including a misspelt one. Executing requests are counted but not listed.

use std::sync::Arc;

use trireme_machinery::duration;
use trireme_machinery::gvk::api_version;

use super::FlowControl;
use super::level::{Level, WaitHandle, WaitingRequest};
use super::queue::{Cost, Queue, Work};
use crate::contract::{Body, Documents, Page, RawAnswer, Request, RequestInfo};

const PLACE: &str = "/debug/api_priority_and_fairness/";
/// The minimum column width, including padding.
const NARROWEST: usize = 8;

const LEVELS: [&str; 10] = [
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
const QUEUES: [&str; 9] = [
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
const REQUESTS: [&str; 10] = [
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
const DETAILS: [&str; 8] =
    ["UserName", "Verb", "APIPath", "Namespace", "Name", "APIVersion", "Resource", "SubResource"];
/// The start time shown for a request that is still waiting.
const NEVER: &str = "0001-01-01T00:00:00Z";

type Row = Vec<String>;

/// A priority level that exists, or was removed and still has requests.
pub(super) struct Shown {
    pub(super) level: Arc<Level>,
    /// Whether it is removed when its last request finishes.
    pub(super) leaves: bool,
}

/// The debug endpoints.
pub(crate) struct Pages(pub(crate) FlowControl);

impl Documents for Pages {
    fn handle(&self, request: &Request) -> Option<Page> {
        let levels = self.0.inner.levels.load();
        let rows = match request.info.path.strip_prefix(PLACE)? {
            "dump_priority_levels" => levels.iter().map(level).collect(),
            "dump_queues" => levels.iter().flat_map(queues).collect(),
            "dump_requests" => {
                let details = request.param("includeRequestDetails").is_some_and(|value| !value.is_empty());
                let more: &[&str] = if details { &DETAILS } else { &[] };
                let rows = levels.iter().flat_map(|shown| requests(shown, details)).collect();
                return Some(page(&[&REQUESTS[..], more].concat(), rows));
            }
            _ => return None,
        };
        let header: &[&str] = if request.info.path.ends_with("levels") { &LEVELS } else { &QUEUES };
        Some(page(header, rows))
    }
}

fn level(Shown { level, leaves }: &Shown) -> Row {
    let (active, waiting, running) = level.look(|queues| {
        let active = queues.each().iter().filter(|queue| !queue.waiting.is_empty()).count();
        (active, queues.waiting(), queues.running())
    });
    let idle = waiting == 0 && running == 0;
    let mut row = vec![level.name.clone(), active.to_string(), idle.to_string(), leaves.to_string()];
    row.extend([waiting, running].map(|count| count.to_string()));
    row.extend(level.tally(waiting).map(|count| count.to_string()));
    row
}

fn queues(Shown { level, .. }: &Shown) -> Vec<Row> {
    let row = |(index, queue): (usize, &Queue<WaitHandle>)| {
        let seats = |count: fn(Cost) -> usize| queue.waiting.iter().map(|one| count(one.cost)).sum::<usize>();
        vec![
            level.name.clone(),
            index.to_string(),
            queue.waiting.len().to_string(),
            queue.running.to_string(),
            queue.seats.to_string(),
            seat_seconds(queue.next),
            seats(|cost| cost.seats).to_string(),
            seats(Cost::most).to_string(),
            seat_seconds(queue.load),
        ]
    };
    level.look(|queues| queues.each().iter().enumerate().map(row).collect())
}

fn requests(Shown { level, .. }: &Shown, details: bool) -> Vec<Row> {
    level.look(|queues| {
        let waiting = queues.each().iter().enumerate();
        let waiting =
            waiting.flat_map(|(queue, all)| all.waiting.iter().enumerate().map(move |(at, one)| (queue, at, one)));
        waiting
            .map(|(queue, at, one)| {
                let WaitingRequest { schema, flow, user, info, came } = &one.waiter.asked;
                let lingers = i64::try_from(one.cost.lingers.as_nanos()).unwrap_or(i64::MAX);
                let mut row = vec![
                    level.name.clone(),
                    schema.clone(),
                    queue.to_string(),
                    at.to_string(),
                    flow.clone(),
                    came.to_string(),
                    one.cost.seats.to_string(),
                    one.cost.after.to_string(),
                    duration::format(lingers),
                    NEVER.to_owned(),
                ];
                if details {
                    let version = api_version(&info.group, &info.version);
                    let RequestInfo { verb, path, namespace, name, resource, subresource, .. } = info;
                    let told = [user, verb, path, namespace, name, &version, resource, subresource];
                    row.extend(told.into_iter().cloned());
                }
                row
            })
            .collect()
    })
}

/// Seat-seconds in upstream's format.
fn seat_seconds(work: Work) -> String {
    /// Upstream counts in steps of ten nanoseconds.
    const STEPS: Work = 100_000_000;
    let steps = (work / 10).max(0);
    format!("{}.{:08}ss", steps / STEPS, steps % STEPS)
}

fn page(header: &[&str], rows: Vec<Row>) -> Page {
    let mut all: Vec<Row> = vec![header.iter().map(ToString::to_string).collect()];
    all.extend(rows);
    Page::Raw(RawAnswer {
        code: 200,
        content_type: "text/plain; charset=utf-8".to_owned(),
        headers: Vec::new(),
        body: Body::Full(table(&all).into()),
    })
}

/// Formats comma-separated cells in aligned columns.
fn table(rows: &[Row]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or_default();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count() + ", ".len()).max().unwrap_or_default().max(NARROWEST)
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
    use crate::flowcontrol::queues::Rule;

    fn read(pages: &Pages, page: &str, details: &str) -> Vec<Vec<String>> {
        let info = RequestInfo::parse("GET", &format!("{PLACE}{page}"), false, None);
        let query = vec![("includeRequestDetails".to_owned(), details.to_owned())];
        let Some(Page::Raw(answer)) = pages.handle(&Request { info, query, ..Request::default() }) else { panic!() };
        let Body::Full(body) = answer.body else { panic!() };
        let text = String::from_utf8(body.to_vec()).unwrap();
        text.lines().map(|line| line.split(',').map(|cell| cell.trim().to_owned()).collect()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn levels_queues_and_those_who_wait_are_told() {
        let level = Level::new("l", Rule::Queue(Deck::new(1, 1), 2), 1);
        let control = FlowControl::new(Vec::new());
        control.inner.levels.store(Arc::new(vec![Shown { level: level.clone(), leaves: false }]));
        let pages = Pages(control);
        let until = Instant::now() + Duration::from_secs(9);
        let info = RequestInfo::parse("GET", "/apis/apps/v1/namespaces/a/deployments", false, None);
        let asked = || WaitingRequest {
            schema: "s".to_owned(),
            flow: "f".to_owned(),
            user: "u".to_owned(),
            info: info.clone(),
            came: jiff::Timestamp::UNIX_EPOCH,
        };
        let _seat = level.sit(0, Cost::seats(1), until, asked, || ()).await.unwrap();
        let mut gone = Box::pin(level.sit(0, Cost::seats(1), until, asked, || ()));
        assert!(poll!(&mut gone).is_pending());
        drop(gone);
        let mut waits = pin!(level.sit(0, Cost::seats(1), until, asked, || ()));
        assert!(poll!(&mut waits).is_pending());
        let levels = read(&pages, "dump_priority_levels", "");
        assert_eq!(levels[0], LEVELS);
        assert_eq!(levels[1], ["l", "1", "false", "false", "1", "1", "1", "0", "0", "1"]);
        let queues = read(&pages, "dump_queues", "");
        assert_eq!((queues.len(), &queues[1][..5]), (2, &["l", "0", "1", "1", "1"].map(str::to_owned)[..]));
        assert_eq!(queues[1][8], "0.00300000ss");
        let requests = read(&pages, "dump_requests", "");
        assert_eq!(requests[1], ["l", "s", "0", "0", "f", "1970-01-01T00:00:00Z", "1", "0", "0s", NEVER]);
        let details = read(&pages, "dump_requests", "1");
        assert_eq!(details[0].len(), 18);
        assert_eq!(
            details[1][10..],
            ["u", "list", "/apis/apps/v1/namespaces/a/deployments", "a", "", "apps/v1", "deployments", ""]
        );
    }

    /// The output of Go's tabwriter.
    #[test]
    fn columns_are_as_wide_as_they_must_be() {
        let rows = [["Name", "Much longer", "Last"], ["a", "b", "c"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table(&rows), "Name,   Much longer, Last\na,      b,           c\n");
    }
}
