//! `trireme backup`: saves a running cluster's objects and keys in one file, once or at an interval.

use std::{
    io::{self, IsTerminal as _},
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::ensure;
use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use jiff::Timestamp;
use trireme_lifecycle::backup::{
    Included, Passphrase,
    create::{self, Cluster, Request, Saved},
    directory::{self, Retention},
};
use trireme_machine::state::STATE_DIR;

use super::PassphraseOptions;
use crate::ui::{state_dir::StateDirArg, terminal};

const PROGRESS_TEMPLATE: &str = "{bar:30} {bytes} of {total_bytes}, {eta} left";
/// The longest delay before a failed scheduled backup is retried.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// A new file, a directory in which to create a timestamped file, or `-` for standard output.
    #[arg(value_name = "TARGET", default_value = ".")]
    target: PathBuf,
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// Client URLs of the store, for a cluster without a state directory.
    #[arg(long, value_name = "URLS", value_delimiter = ',', requires = "pki_dir", conflicts_with = "state_dir")]
    endpoints: Vec<String>,
    /// Directory created by `trireme pki`, for a cluster without a state directory.
    #[arg(long, value_name = "DIR", requires = "endpoints")]
    pki_dir: Option<PathBuf>,
    #[command(flatten)]
    passphrase: PassphraseOptions,
    /// Keep running, and take a backup at this interval, such as 1h. TARGET is a directory.
    #[arg(long, value_name = "DURATION", value_parser = parse_interval)]
    every: Option<Duration>,
    /// After each backup, delete all but this many of this cluster's latest. TARGET is a directory [default: delete none].
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    /// Do not require a quorum: use the member with the most data, which may lack the latest writes. It also
    /// works while this machine's only member is stopped.
    #[arg(long)]
    allow_stale: bool,
    #[command(flatten)]
    files: Included,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = crate::ui::arguments::parse_duration(text)?;
    if interval < Duration::from_secs(1) { Err("must be at least 1s".to_owned()) } else { Ok(interval) }
}

/// Takes one backup, or runs the schedule until the process is stopped.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let state_dir =
        if options.pki_dir.is_some() { options.state_dir.path().to_owned() } else { options.state_dir.find()? };
    let backup = Backup { options, state_dir, passphrase: options.passphrase.read()? };
    backup.passphrase.as_ref().map(Passphrase::for_encryption).transpose()?;
    let target = &options.target;
    let needs_directory = options.every.is_some() || options.keep.is_some();
    // Report a wrong path at once, rather than in a schedule's log.
    backup.locate()?;
    eprintln!("{}", options.files.omissions());
    if target == Path::new("-") {
        ensure!(!needs_directory, "--every and --keep need a directory as the target");
        return backup.save_to_stdout();
    }
    if !needs_directory && !target.is_dir() && !target.as_os_str().as_encoded_bytes().ends_with(b"/") {
        return backup.save_to_file(target);
    }
    create::ensure_directory(target)?;
    let mut retention = options.keep.map(|keep| Retention::new(keep.get(), backup.passphrase.as_ref()));
    let Some(interval) = options.every else { return backup.save_to_directory(target, retention.as_mut()) };
    loop {
        let started = Instant::now();
        let delay = match backup.save_to_directory(target, retention.as_mut()) {
            // File names have a resolution of one second.
            Ok(()) => interval.saturating_sub(started.elapsed()).max(Duration::from_secs(1)),
            Err(error) => {
                eprintln!("trireme: backup failed; retrying: {}", terminal::sanitize(&format!("{error:#}")));
                interval.min(MAX_RETRY_DELAY)
            }
        };
        std::thread::sleep(delay);
    }
}

struct Backup<'a> {
    options: &'a Options,
    state_dir: PathBuf,
    passphrase: Option<Passphrase>,
}

impl Backup<'_> {
    fn locate(&self) -> anyhow::Result<Cluster> {
        match &self.options.pki_dir {
            Some(pki) => Ok(Cluster::at(self.options.endpoints.clone(), pki.clone())),
            None => Cluster::locate(&self.state_dir),
        }
    }

    fn save_to_stdout(&self) -> anyhow::Result<()> {
        ensure!(!io::stdout().is_terminal(), "standard output is a terminal; redirect it to a file");
        let revision = self.take(|request| request.write(&mut io::stdout().lock()))?;
        eprintln!("backed up revision {revision} ({})", self.encryption_note());
        Ok(())
    }

    fn save_to_directory(&self, dir: &Path, retention: Option<&mut Retention<'_>>) -> anyhow::Result<()> {
        let name = directory::name(Timestamp::now());
        self.save_to_file(&dir.join(&name))?;
        retention.map_or(Ok(()), |retention| retention.prune(dir, &name))
    }

    fn save_to_file(&self, path: &Path) -> anyhow::Result<()> {
        let Saved { revision, bytes } = self.take(|request| request.save(path))?;
        let details = format!("{}, {}", HumanBytes(bytes), self.encryption_note());
        terminal::line(format_args!("backed up revision {revision} to {} ({details})", path.display()))
    }

    /// Shows a progress bar while `write` takes one backup.
    fn take<T>(&self, write: impl FnOnce(Request<'_>) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let style = ProgressStyle::with_template(PROGRESS_TEMPLATE)?;
        let progress = ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear);
        write(Request {
            cluster: self.locate()?,
            passphrase: self.passphrase.as_ref(),
            files: self.options.files,
            scratch: &self.state_dir,
            allow_stale: self.options.allow_stale,
            on_part: &|part, rest| {
                progress.inc(part);
                progress.set_length(progress.position() + rest);
            },
        })
    }

    fn encryption_note(&self) -> &'static str {
        if self.passphrase.is_some() { "encrypted" } else { "not encrypted: it holds the cluster's keys" }
    }
}
