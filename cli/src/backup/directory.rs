//! A directory of backups: their names, and retention.
use std::{fs, path::Path};

use anyhow::Context as _;
use jiff::{Timestamp, civil::DateTime};

const PATTERN: &str = "trireme-%Y%m%dT%H%M%SZ.backup";
/// The suffix of a file that is still being written, after the final name and a random part.
pub(super) const PARTIAL_SUFFIX: &str = ".partial";

/// The file name of a backup. Names sort by time.
pub(super) fn name(time: Timestamp) -> String {
    time.strftime(PATTERN).to_string()
}

/// Deletes all but the `keep` latest backups, and the partial files of interrupted ones. `latest` was just written.
pub(super) fn prune(dir: &Path, latest: &str, keep: usize) -> anyhow::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        names.extend(entry?.file_name().into_string());
    }
    for name in expired(&names, latest, keep) {
        let path = dir.join(name);
        fs::remove_file(&path).with_context(|| format!("failed to delete {}", path.display()))?;
    }
    Ok(())
}

/// Selects only files that are named like backups and are older than `latest`, which survives even if the clock was set
/// back.
fn expired<'a>(names: &'a [String], latest: &str, keep: usize) -> Vec<&'a str> {
    let is_backup = |name: &str| DateTime::strptime(PATTERN, name).is_ok();
    let is_partial = |name: &str| name.ends_with(PARTIAL_SUFFIX) && name.get(..latest.len()).is_some_and(is_backup);
    let older = || names.iter().map(String::as_str).filter(|name| *name < latest);
    let mut backups: Vec<&str> = older().filter(|name| is_backup(name)).collect();
    backups.sort_unstable();
    backups.truncate(backups.len().saturating_sub(keep.saturating_sub(1)));
    backups.extend(older().filter(|name| is_partial(name)));
    backups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_deletes_only_older_backups() {
        let day = |n: i64| name(Timestamp::from_second(n * 86_400).unwrap());
        assert_eq!(day(1), "trireme-19700102T000000Z.backup");
        let partial = format!("{}.x1Y2z3.partial", day(2));
        let foreign = ["notes.txt".to_owned(), "trireme-0-upgrade.backup".to_owned(), format!("{}.gpg", day(1))];
        let names = [&[day(3), day(1), day(9), day(2), day(4), partial.clone()], &foreign[..]].concat();

        assert_eq!(expired(&names, &day(4), 2), [&day(1), &day(2), &partial]);
        assert_eq!(expired(&names, &day(4), 1), [&day(1), &day(2), &day(3), &partial]);
        assert_eq!(expired(&names, &day(4), 9), [&partial]);
    }
}
