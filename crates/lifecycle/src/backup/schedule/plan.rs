//! Decides when a scheduled backup is due, and which old ones to delete. No I/O.

use std::{collections::BTreeSet, path::PathBuf};

use jiff::{SignedDuration, Timestamp, civil::DateTime};
use serde::{Deserialize, Serialize};
use trireme_cluster::backup::Backup;

use crate::backup::directory::PARTIAL_SUFFIX;

/// The start of a file's name. Names sort by time.
const TIME_PATTERN: &str = "trireme-%Y%m%dT%H%M%SZ";
/// How many files a machine remembers besides those that it retains.
const MAX_UNPRUNED: usize = 10_000;
const FIRST_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(5);
const MAX_RETRY_DELAY: SignedDuration = SignedDuration::from_mins(5);
/// How long after its time a backup counts as overdue.
const GRACE_PERIOD: SignedDuration = SignedDuration::from_mins(15);
/// A smaller correction of the clock does not cause another backup.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_mins(1);

/// What a machine stores about its scheduled backups.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Record {
    /// The ID of the state directory. A copy of the directory has another, and starts its own series.
    pub(super) instance: String,
    /// The part of the files' names that no other machine has, and no cluster that is restored from them.
    pub(super) series: String,
    /// The machine that has made the last attempt. Release 0.1.3 recorded none, and no `written` either.
    machine: Option<Machine>,
    /// The files that this machine has begun to write. Retention deletes no others.
    written: BTreeSet<String>,
    /// Where the disk with the `last` backup was mounted.
    pub(super) mount_point: Option<PathBuf>,
    /// The settings of the last attempt, without the schedule and the retention.
    settings: Option<Backup>,
    pub(super) last: Option<Completed>,
    /// The attempts since the last success.
    unfinished: Option<Attempts>,
    /// Why the last attempt failed, or why the retention after it did.
    error: Option<String>,
}

/// Distinguishes a machine from its clone, which has the same record at the same path.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Machine {
    pub(super) id: String,
    pub(super) hostname: String,
}

/// A scheduled backup that was stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Completed {
    /// When it began.
    pub time: Timestamp,
    /// Its path or URL.
    pub location: String,
    /// The store's revision.
    pub revision: i64,
    /// The file's size.
    pub bytes: u64,
    /// Whether it has a passphrase.
    pub encrypted: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Attempts {
    count: u32,
    first: Timestamp,
    latest: Timestamp,
}

/// The settings whose change is tried at once.
fn without_timing(settings: &Backup) -> Backup {
    let mut settings = settings.clone();
    settings.schedule = None;
    settings.keep = None;
    settings
}

impl Record {
    pub(super) fn new(instance: String, series: String) -> Self {
        Self { instance, series, ..Self::default() }
    }

    /// When the next attempt is due. Any number of missed times make one backup due.
    pub(super) fn next_attempt(&self, settings: &Backup, now: Timestamp) -> Option<Timestamp> {
        settings.schedule.as_ref()?;
        let is_past = |time: Timestamp| time.duration_since(now) <= CLOCK_TOLERANCE;
        match (&self.unfinished, &self.last) {
            _ if self.settings != Some(without_timing(settings)) => Some(now),
            (Some(attempts), _) if is_past(attempts.latest) => {
                let delay = FIRST_RETRY_DELAY * 2_i32.pow(attempts.count.clamp(1, 16) - 1);
                attempts.latest.checked_add(delay.min(MAX_RETRY_DELAY)).ok()
            }
            (None, Some(last)) if is_past(last.time) => settings.next_time(last.time),
            // The clock was set back.
            _ => Some(now),
        }
    }

    /// Counts an attempt before it begins, so that one that crashes the agent is not repeated at once.
    pub(super) fn begin(&mut self, settings: &Backup, now: Timestamp) {
        let settings = Some(without_timing(settings));
        if self.settings != settings {
            self.settings = settings;
            self.unfinished = None;
            self.error = None;
        }
        let earlier = self.unfinished.unwrap_or(Attempts { count: 0, first: now, latest: now });
        self.unfinished = Some(Attempts { count: earlier.count.saturating_add(1), latest: now, ..earlier });
    }

    pub(super) fn succeed(&mut self, completed: Completed) {
        self.last = Some(completed);
        self.unfinished = None;
        self.error = None;
    }

    pub(super) fn fail(&mut self, error: String) {
        self.error = Some(error);
    }

    /// What an operator should know about a failed or an overdue backup.
    pub(super) fn warning(&self, settings: &Backup, now: Timestamp) -> Option<String> {
        settings.schedule.as_ref()?;
        let due =
            self.unfinished.map(|attempts| attempts.first).or_else(|| settings.next_time(self.last.as_ref()?.time));
        let overdue = due.filter(|due| now.duration_since(*due) > GRACE_PERIOD);
        self.error
            .clone()
            .filter(|_| self.unfinished.is_some() || overdue.is_none())
            .or_else(|| overdue.map(|due| format!("the scheduled backup of {due:.0} is overdue; see the agent's log")))
    }

    pub(super) fn file_name(&self, time: Timestamp) -> String {
        format!("{}-{}.backup", time.strftime(TIME_PATTERN), self.series)
    }

    fn is_in_series(&self, name: &str) -> bool {
        let time = name.strip_suffix(&format!("-{}.backup", self.series));
        time.is_some_and(|time| DateTime::strptime(TIME_PATTERN, time).is_ok())
    }

    /// Decides which of the destination's files are still this machine's, before it writes another. It continues under
    /// the name `new_series` if a clone might use the current one.
    pub(super) fn reconcile(&mut self, names: &[String], machine: Machine, new_series: String) {
        let present = BTreeSet::from_iter(names.iter().map(|name| final_name(name)));
        let series =
            Vec::from_iter(present.iter().filter(|name| self.is_in_series(name)).map(|name| (*name).to_owned()));
        if let (None, Some(last)) = (&self.machine, &self.last) {
            let last = self.file_name(last.time);
            self.written.extend(series.iter().filter(|name| **name <= last).cloned());
        }
        let previous = self.machine.take().unwrap_or_else(|| machine.clone());
        // Neither machine can tell which is the original, so both leave the earlier files alone.
        let has_clone = previous.id != machine.id || series.iter().any(|name| !self.written.contains(name));
        self.written.retain(|name| !has_clone && present.contains(name.as_str()));
        if has_clone || previous.hostname != machine.hostname {
            self.series = new_series;
        }
        self.machine = Some(machine);
    }

    /// Records a file before it is written, so that it is known after a crash.
    pub(super) fn add_file(&mut self, time: Timestamp, keep: usize) {
        self.written.insert(self.file_name(time));
        // A destination that cannot be listed never shortens the list.
        if self.written.len() > keep.saturating_add(MAX_UNPRUNED) {
            self.written.pop_first();
        }
    }

    /// The files to delete once `latest` is stored: this machine's oldest, and the remains of its interrupted backups.
    /// No file that is newer than `latest` is deleted or counted, so `latest` survives even if the clock was set back.
    pub(super) fn expired(&self, mut names: Vec<String>, latest: &str, keep: usize) -> Vec<String> {
        names.retain(|name| self.written.contains(final_name(name)));
        names.sort_unstable();
        let (partial, complete): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| name.ends_with(PARTIAL_SUFFIX));
        let older = complete.into_iter().rev().filter(|name| name.as_str() < latest);
        older.skip(keep.saturating_sub(1)).chain(partial).collect()
    }
}

/// The name that a file has, or would have had once it was complete.
fn final_name(name: &str) -> &str {
    name.strip_suffix(PARTIAL_SUFFIX).and_then(|name| name.rsplit_once('.')).map_or(name, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converge::spec;

    fn settings(fields: &str) -> Backup {
        spec(&format!("backup: {{{fields}}}")).backup
    }

    fn at(time: &str) -> Timestamp {
        format!("2026-01-{time}Z").parse().unwrap()
    }

    fn after_backup(settings: &Backup, time: Timestamp) -> Record {
        let mut record = Record::new("0a1b2c".to_owned(), "a-01".to_owned());
        record.begin(settings, time);
        record.succeed(Completed { time, location: String::new(), revision: 2, bytes: 1, encrypted: false });
        serde_json::from_value(serde_json::to_value(record).unwrap()).unwrap()
    }

    #[test]
    fn missed_times_are_made_up_once() {
        let hourly = settings("schedule: '@hourly'");
        let record = after_backup(&hourly, at("01T10:00:02"));
        assert_eq!(record.next_attempt(&hourly, at("01T10:30:00")), Some(at("01T11:00:00")));
        let restart = at("09T15:20:00");
        assert!(record.next_attempt(&hourly, restart).unwrap() <= restart);
        assert_eq!(after_backup(&hourly, restart).next_attempt(&hourly, restart), Some(at("09T16:00:00")));
        assert_eq!(record.next_attempt(&settings(""), restart), None);
    }

    #[test]
    fn new_settings_and_a_clock_that_was_set_back_make_a_backup_due() {
        let daily = settings("schedule: '@daily'");
        let now = at("05T12:00:00");
        assert_eq!(Record::default().next_attempt(&daily, now), Some(now));
        let record = after_backup(&daily, at("05T00:00:00"));
        assert_eq!(record.next_attempt(&settings("schedule: '@daily', destination: /mnt"), now), Some(now));
        assert_eq!(record.next_attempt(&settings("schedule: '0 13 * * *', keep: 2"), now), Some(at("05T13:00:00")));
        assert_eq!(after_backup(&daily, at("30T00:00:00")).next_attempt(&daily, now), Some(now));
        assert_eq!(record.next_attempt(&daily, at("04T23:59:59")), Some(at("06T00:00:00")));
    }

    #[test]
    fn a_failure_is_retried_with_backoff_and_reported_until_a_success() {
        let daily = settings("schedule: '@daily'");
        let mut record = after_backup(&daily, at("01T00:00:00"));
        let mut now = at("02T00:00:00");
        for delay in [5, 10, 20, 40, 80, 160].into_iter().chain([300; 40]) {
            record.begin(&daily, now);
            record.fail("no space".to_owned());
            let next = record.next_attempt(&daily, now).unwrap();
            assert_eq!(next.duration_since(now).as_secs(), delay);
            assert_eq!(record.warning(&daily, now).as_deref(), Some("no space"));
            now = next;
        }
        assert_eq!(record.warning(&settings(""), now), None);
        record.succeed(Completed { time: now, ..record.last.clone().unwrap() });
        assert_eq!(record.warning(&daily, now), None);
    }

    #[test]
    fn a_backup_that_never_begins_or_never_ends_is_overdue() {
        let daily = settings("schedule: '@daily'");
        let idle = after_backup(&daily, at("01T00:00:00"));
        let mut hanging = idle.clone();
        hanging.begin(&daily, at("02T00:00:00"));
        for record in [idle, hanging] {
            assert_eq!(record.warning(&daily, at("02T00:14:00")), None);
            assert!(record.warning(&daily, at("02T00:16:00")).unwrap().contains("2026-01-02T00:00:00Z is overdue"));
        }
    }

    fn machine(id: &str, hostname: &str) -> Machine {
        Machine { id: id.to_owned(), hostname: hostname.to_owned() }
    }

    /// Takes a backup on each of these days of a month, and retains two.
    fn back_up(record: &mut Record, machine: &Machine, files: &mut Vec<String>, days: std::ops::Range<u8>) {
        for day in days {
            let time = at(&format!("{day:02}T00:00:00"));
            record.reconcile(files, machine.clone(), format!("{}-{day}", machine.hostname));
            record.add_file(time, 2);
            files.push(record.file_name(time));
            let expired = record.expired(files.clone(), &record.file_name(time), 2);
            files.retain(|name| !expired.contains(name));
        }
    }

    #[test]
    fn a_clone_deletes_nothing_of_the_original_but_a_renamed_host_prunes() {
        for (later, days_of_original, surviving) in [
            (machine("2", "a"), 5..5, 2),
            (machine("1", "a"), 5..6, 2),
            (machine("1", "b"), 5..9, 2),
            (machine("1", "b"), 5..5, 0),
        ] {
            let mut files = Vec::new();
            let mut original = Record::new(String::new(), "a-0".to_owned());
            back_up(&mut original, &machine("1", "a"), &mut files, 1..5);
            let mut copy = original.clone();
            back_up(&mut original, &machine("1", "a"), &mut files, days_of_original);
            let originals = files.clone();
            back_up(&mut copy, &later, &mut files, 10..15);
            assert_eq!(originals.iter().filter(|name| files.contains(name)).count(), surviving, "{later:?}: {files:?}");
            assert_eq!(files.len(), surviving + 2, "{later:?}: {files:?}");
            assert_ne!(copy.series, original.series);
        }
    }

    #[test]
    fn retention_deletes_only_the_oldest_files_of_its_own_series() {
        let name = |series: &str, day: u8| {
            Record::new(String::new(), series.to_owned()).file_name(at(&format!("{day:02}T00:00:00")))
        };
        let own = |day| name("a-01", day);
        assert_eq!(own(1), "trireme-20260101T000000Z-a-01.backup");
        let partial = format!("{}.x1Y2z3.partial", own(4));
        let foreign = [
            name("a-02", 1),
            name("b-a-01", 1),
            name("a-01-b", 1),
            format!("{}.x1Y2z3.partial", name("a-02", 1)),
            format!("{}.gpg", own(1)),
            format!("copy-of-{}", own(1)),
            "trireme-20260101T000000Z.backup".to_owned(),
            "notes.txt".to_owned(),
        ];
        let names = [&[own(3), own(1), own(29), own(5), own(2), partial.clone()], &foreign[..]].concat();
        // As release 0.1.3 has left it, without a list of files.
        let mut record = after_backup(&settings(""), at("29T00:00:00"));
        record.reconcile(&names, machine("1", "a"), "new".to_owned());
        let expired = |keep| record.expired(names.clone(), &own(5), keep);
        assert_eq!(expired(1), [own(3), own(2), own(1), partial.clone()]);
        assert_eq!(expired(3), [own(1), partial.clone()]);
        assert_eq!(expired(4), [partial]);
    }
}
