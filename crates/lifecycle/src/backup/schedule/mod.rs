//! Takes the backups that the specification schedules. The agent calls it, and `trireme status` reads its record.

mod plan;
mod storage;

use std::{fs, path::PathBuf};

use anyhow::Context as _;
use jiff::Timestamp;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use trireme_cluster::backup::Backup;
use trireme_machine::{
    removal,
    state::{self, StateDir},
};

pub use self::plan::Completed;
use self::{
    plan::{Machine, Record},
    storage::Storage,
};
use super::{
    Included, Passphrase,
    create::{self, Cluster, Request, Saved},
};

/// The most characters of the host's name that go into a file's name.
const MAX_HOST_LENGTH: usize = 40;

/// The files that a destination had before a backup.
type Listing = anyhow::Result<Vec<String>>;

/// The scheduled backups of one machine.
#[derive(Clone)]
pub struct Scheduler {
    state: StateDir,
    /// It stays current even if a full disk prevents storing it.
    record: Record,
}

/// The state of a machine's schedule.
#[derive(Serialize)]
pub struct Summary {
    /// The last backup that was stored.
    pub last: Option<Completed>,
    /// When the next attempt is due.
    pub next: Option<Timestamp>,
    /// Describes a failed or an overdue backup.
    pub warning: Option<String>,
}

impl Scheduler {
    /// Reads the machine's record. Without a usable one it starts a new series, which leaves all earlier files alone.
    pub fn load(state: StateDir) -> Self {
        let stored = state::read_json::<Record>(&record_file(&state)).ok().flatten();
        let stored = stored.filter(|record| record.instance == state.id());
        Self { record: stored.unwrap_or_else(|| Record::new(state.id(), new_series())), state }
    }

    /// The last backup that was stored.
    pub fn last(&self) -> Option<&Completed> {
        self.record.last.as_ref()
    }

    /// `None` if the machine has no schedule.
    pub fn summary(&self, now: Timestamp) -> anyhow::Result<Option<Summary>> {
        Ok(self.settings()?.map(|settings| Summary {
            last: self.record.last.clone(),
            next: self.record.next_attempt(&settings, now),
            warning: self.record.warning(&settings, now),
        }))
    }

    /// The settings of the backup that is due, if one is.
    pub fn due(&self, now: Timestamp) -> anyhow::Result<Option<Backup>> {
        let is_due = |settings: &Backup| self.record.next_attempt(settings, now).is_some_and(|time| time <= now);
        Ok(self.settings()?.filter(is_due))
    }

    /// Takes one backup. Only if that succeeds, it deletes the old ones.
    pub fn take(&mut self, settings: &Backup, now: Timestamp) -> anyhow::Result<()> {
        self.update(|record| record.begin(settings, now));
        let saved = self.save(settings, now).with_context(|| format!("the scheduled backup of {now:.0} failed"));
        let result = saved.and_then(|(storage, names)| {
            self.prune(&storage, names, &self.record.file_name(now), settings.retained())
                .context("the old scheduled backups were not deleted")
        });
        result.inspect_err(|error| self.update(|record| record.fail(format!("{error:#}"))))
    }

    fn settings(&self) -> anyhow::Result<Option<Backup>> {
        Ok(self.state.spec()?.map(|spec| spec.backup).filter(|settings| settings.schedule.is_some()))
    }

    fn save(&mut self, settings: &Backup, time: Timestamp) -> anyhow::Result<(Storage, Listing)> {
        let passphrase = settings.passphrase_file.as_deref().map(Passphrase::read);
        let passphrase = passphrase.transpose().context("backup.passphraseFile")?;
        let cluster = Cluster::locate(self.state.root())?;
        let storage = Storage::open(&self.state, settings, &self.record)?;
        // A destination that cannot be listed still gets its backup.
        let names = storage.list().inspect(|names| self.record.reconcile(names, this_machine(), new_series()));
        self.update(|record| record.add_file(time, settings.retained()));
        let name = &self.record.file_name(time);
        // An interrupted backup may have left files there.
        let scratch = record_file(&self.state).with_file_name("scratch");
        if let Err(error) = removal::remove_or_warn(&removal::Record::backup_scratch(&self.state)) {
            trireme_machine::notices::warn(format_args!("{error:#}"));
        }
        create::ensure_directory(&scratch)?;
        let request = Request {
            cluster,
            passphrase: passphrase.as_ref(),
            files: Included { volumes: settings.volumes, history: settings.history },
            scratch: &scratch,
            allow_stale: false,
            on_part: &|_, _| {},
        };
        let Saved { revision, bytes } = storage.save(name, &request)?;
        let location = storage.location(name);
        self.update(|record| {
            record.mount_point = storage.mount_point();
            record.succeed(Completed { time, location, revision, bytes, encrypted: passphrase.is_some() })
        });
        Ok((storage, names))
    }

    /// A file that cannot be deleted does not keep the others from being deleted.
    fn prune(&self, storage: &Storage, names: Listing, latest: &str, keep: usize) -> anyhow::Result<()> {
        let expired = self.record.expired(names?, latest, keep);
        Vec::from_iter(expired.iter().map(|name| storage.delete(name))).into_iter().collect()
    }

    fn update(&mut self, change: impl FnOnce(&mut Record)) {
        change(&mut self.record);
        let file = record_file(&self.state);
        // Writing must not create a state directory that was moved away.
        let directory = file.parent().filter(|_| self.state.root().exists());
        let created = directory.map_or(Ok(()), create::ensure_directory);
        if let Err(error) = created.and_then(|()| state::write_json(&file, &self.record)) {
            trireme_machine::notices::warn(format_args!("failed to record the scheduled backup: {error:#}"));
        }
    }
}

fn record_file(state: &StateDir) -> PathBuf {
    state.data_dir("agent").join("backups.json")
}

fn this_machine() -> Machine {
    // A hypervisor changes the second in a clone, even if the operator forgets the first. Both are confidential.
    let ids = ["/etc/machine-id", "/sys/class/dmi/id/product_uuid"].map(|file| fs::read(file).unwrap_or_default());
    Machine { id: hex::encode(Sha256::digest(ids.concat())), hostname: hostname() }
}

/// The host's name for the operator, and a random part, since several machines may have that name.
fn new_series() -> String {
    format!("{}-{:08x}", hostname(), rand::random::<u32>())
}

fn hostname() -> String {
    let host = nix::unistd::gethostname().unwrap_or_default();
    let host = host.to_string_lossy();
    String::from_iter(host.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '-').take(MAX_HOST_LENGTH))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{backup::s3::tests::failing_bucket, converge::spec};

    #[test]
    fn a_failure_is_stored_and_deletes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        state.write_spec(&spec("backup: {schedule: '@daily', keep: 1, passphraseFile: /absent}")).unwrap();
        let now = Timestamp::now();
        let mut scheduler = Scheduler::load(state.clone());
        let old = ["2001", "2002"].map(|year| {
            state.data_dir("backups").join(scheduler.record.file_name(format!("{year}-01-01T00:00Z").parse().unwrap()))
        });
        fs::create_dir_all(state.data_dir("backups")).unwrap();
        old.iter().for_each(|file| fs::write(file, "").unwrap());
        let settings = scheduler.due(now).unwrap().unwrap();
        scheduler.take(&settings, now).unwrap_err();
        assert!(old.iter().all(|file| file.exists()));

        let restarted = Scheduler::load(state);
        assert_eq!(restarted.due(now).unwrap(), None);
        let summary = serde_json::to_value(restarted.summary(now).unwrap()).unwrap();
        let warning = summary["warning"].as_str().unwrap();
        assert!(warning.contains("failed: backup.passphraseFile: /absent"), "{warning}");
    }

    #[test]
    fn a_denied_delete_object_is_reported_and_the_other_files_are_still_tried() {
        let directory = tempfile::tempdir().unwrap();
        let mut scheduler = Scheduler::load(StateDir::open(directory.path()).unwrap());
        let names = [1, 2, 3].map(|day| {
            let time = Timestamp::from_second(day * 86_400).unwrap();
            scheduler.record.add_file(time, 3);
            scheduler.record.file_name(time)
        });
        let (bucket, heads) = failing_bucket("403 Forbidden");
        let storage = Storage::Bucket(Box::new(bucket));
        let error = format!("{:#}", scheduler.prune(&storage, Ok(names.to_vec()), &names[2], 1).unwrap_err());
        assert!(error.starts_with(&format!("failed to delete s3://bucket/site/{}", names[1])), "{error}");
        assert!(error.contains("403 Forbidden"), "{error}");
        let requests = Vec::from_iter(heads.try_iter().map(|head| head.lines().next().unwrap().to_owned()));
        assert_eq!(requests, [&names[1], &names[0]].map(|name| format!("DELETE /bucket/site/{name} HTTP/1.1")));
    }

    #[test]
    fn a_directory_whose_disk_is_gone_is_not_used() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(&directory.path().join("state")).unwrap();
        let destination = directory.path().join("disk/backups");
        let settings = spec(&format!("backup: {{schedule: '@daily', destination: {}}}", destination.display())).backup;
        let location = Storage::open(&state, &settings, &Record::default()).unwrap().location("first");
        let last = Completed { time: Timestamp::now(), location, revision: 1, bytes: 1, encrypted: false };
        let mut record = Record::default();
        record.succeed(last);
        record.mount_point = Storage::open(&state, &settings, &record).unwrap().mount_point();
        assert!(Storage::open(&state, &settings, &record).is_ok());
        record.mount_point = destination.canonicalize().ok();
        let error = Storage::open(&state, &settings, &record).err().unwrap();
        assert!(error.to_string().contains("is not mounted"), "{error}");
        fs::remove_dir(&destination).unwrap();
        let error = Storage::open(&state, &settings, &record).err().unwrap();
        assert!(error.to_string().contains("has disappeared") && !destination.exists(), "{error}");
    }

    #[test]
    fn a_copy_of_the_state_directory_starts_its_own_series() {
        let directory = tempfile::tempdir().unwrap();
        let open = |name: &str| Scheduler::load(StateDir::open(&directory.path().join(name)).unwrap());
        let reloaded = |scheduler: &Scheduler| Scheduler::load(scheduler.state.clone()).record.series;
        let mut original = open("original");
        original.update(|_| {});
        assert_eq!(reloaded(&original), original.record.series);
        let mut copy = open("copy");
        copy.update(|record| record.clone_from(&original.record));
        assert_ne!(reloaded(&copy), original.record.series);
    }
}
