//! Serves the Pod logs of a dump, on a fork.

use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use trireme_machinery::status::Status;

use crate::input::options::bool_param;
use crate::types::Request;

/// Reads `NAMESPACE/POD/CONTAINER.log`, whose lines start with their timestamps.
pub(super) async fn read(dir: &Path, request: &Request, container: &str) -> Result<String, Status> {
    let extension = if bool_param(request, "previous") == Some(true) { "previous.log" } else { "log" };
    let file = dir.join(&request.info.namespace).join(&request.info.name).join(format!("{container}.{extension}"));
    // A dump is someone else's directory, and its links must not lead to this user's files.
    let inside = file.canonicalize().ok().filter(|file| dir.canonicalize().is_ok_and(|dir| file.starts_with(dir)));
    let missing = || Status::bad_request("no container runs on a fork, and its source has no saved log of this one");
    let bytes = tokio::fs::read(inside.ok_or_else(missing)?).await.map_err(|_| missing())?;
    Ok(select(&String::from_utf8_lossy(&bytes), request))
}

/// Applies the options of a request to lines that start with their timestamps.
pub(super) fn select(log: &str, request: &Request) -> String {
    let number = |name| request.param(name).and_then(|text| text.parse::<usize>().ok());
    let since = request.param("sinceTime").and_then(|text| text.parse::<Timestamp>().ok());
    let age = request.param("sinceSeconds").and_then(|text| text.parse().ok()).map(SignedDuration::from_secs);
    let since = since.or_else(|| Timestamp::now().checked_sub(age?).ok());
    let split = log.split_inclusive('\n').map(|line| (line, line.split_once(' ').unwrap_or(("", line))));
    let lines = Vec::from_iter(split.filter(|(_, (time, _))| time.parse().ok() >= since));
    let first = lines.len().saturating_sub(number("tailLines").unwrap_or(usize::MAX));
    let has_timestamps = bool_param(request, "timestamps") == Some(true);
    let mut text =
        String::from_iter(lines[first..].iter().map(|(line, (_, rest))| if has_timestamps { *line } else { *rest }));
    text.truncate(text.floor_char_boundary(number("limitBytes").unwrap_or(usize::MAX)));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_select_lines_as_a_kubelet_does() {
        let log = "2026-01-01T00:00:01Z one\n2026-01-01T00:00:02Z two\n";
        let with = |name: &str, value: &str| {
            select(log, &Request { query: vec![(name.into(), value.into())], ..Request::default() })
        };
        assert_eq!(with("timestamps", "true"), log);
        assert_eq!(with("tailLines", "1"), "two\n");
        assert_eq!(with("sinceTime", "2026-01-01T00:00:02Z"), "two\n");
        assert_eq!([with("sinceSeconds", "60"), with("sinceSeconds", "9000000000")], ["", "one\ntwo\n"]);
        assert_eq!(with("limitBytes", "2"), "on");
    }
}
