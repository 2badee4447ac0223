//! `trireme backup`: saves a running cluster's objects and keys in one file, once or on a schedule.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, IsTerminal as _, Write},
    num::NonZeroUsize,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use indicatif::HumanBytes;
use jiff::Timestamp;
use trireme_cluster::Spec;
use trireme_lifecycle::converge;
use trireme_machine::state::{LocalCluster, STATE_DIR, StateDir, keys};

use super::{
    directory::{self, Retention},
    files,
    format::{self, Manifest},
    passphrase::{Passphrase, PassphraseOptions},
    source::{self, Source},
};
use crate::ui::terminal;

/// The longest delay before a failed scheduled backup is retried.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// A new file, a directory in which to create a timestamped file, or `-` for standard output.
    #[arg(value_name = "TARGET", default_value = ".")]
    target: PathBuf,
    /// State directory of the cluster.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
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
    files: files::Included,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = trireme_service::args::parse_duration(text)?;
    if interval < Duration::from_secs(1) { Err("must be at least 1s".to_owned()) } else { Ok(interval) }
}

/// Takes one backup, or runs the schedule until the process is stopped.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let backup = Backup { options, passphrase: options.passphrase.read()? };
    backup.passphrase.as_ref().map(Passphrase::for_encryption).transpose()?;
    let target = &options.target;
    let needs_directory = options.every.is_some() || options.keep.is_some();
    // Report a wrong path at once, rather than in a schedule's log.
    Cluster::locate(options)?;
    eprintln!("{}", options.files.omissions());
    if target == Path::new("-") {
        ensure!(!needs_directory, "--every and --keep need a directory as the target");
        return backup.save_to_stdout();
    }
    if !needs_directory && !target.is_dir() && !target.as_os_str().as_encoded_bytes().ends_with(b"/") {
        return backup.save_to_file(target);
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(target);
    created.with_context(|| format!("failed to create the directory {}", target.display()))?;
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

/// Where a cluster's data and keys are.
struct Cluster {
    endpoints: Vec<String>,
    pki: PathBuf,
    /// The settings of a cluster of `trireme up`.
    local: Option<LocalCluster>,
    spec: Option<Spec>,
    /// The data directory of its store member, if it has only one on this machine.
    data: Option<PathBuf>,
    /// Whether the API server was given an encryption configuration other than the one in `pki`.
    has_external_keys: bool,
}

impl Cluster {
    fn locate(options: &Options) -> anyhow::Result<Self> {
        if let Some(pki) = options.pki_dir.clone() {
            return Ok(Self {
                endpoints: options.endpoints.clone(),
                pki,
                local: None,
                spec: None,
                data: None,
                has_external_keys: false,
            });
        }
        let not_found = || format!("there is no cluster in {}; use --state-dir", options.state_dir.display());
        let state = StateDir::existing(&options.state_dir).with_context(not_found)?;
        let cluster = state.cluster()?.with_context(not_found)?;
        let ports = state.ports()?;
        let client_ports =
            (1..=cluster.store_members).filter_map(|n| ports.get(&trireme_cluster::store_port_name("store", n)));
        let settings = fs::read_to_string(state.root().join("options")).unwrap_or_default();
        let spec = state.spec()?;
        let data = converge::store_data_dir(&state, &spec.clone().unwrap_or_default(), "store-1");
        Ok(Self {
            data: (cluster.store_members == 1).then_some(data),
            endpoints: client_ports.map(|port| format!("https://127.0.0.1:{port}")).collect(),
            pki: state.pki_dir(),
            local: Some(cluster),
            spec,
            has_external_keys: settings.contains("apiserver.encryption-provider-config"),
        })
    }
}

struct Backup<'a> {
    options: &'a Options,
    passphrase: Option<Passphrase>,
}

impl Backup<'_> {
    fn save_to_stdout(&self) -> anyhow::Result<()> {
        ensure!(!io::stdout().is_terminal(), "standard output is a terminal; redirect it to a file");
        let revision = self.write(&mut io::stdout().lock())?;
        eprintln!("backed up revision {revision} ({})", self.encryption_note());
        Ok(())
    }

    fn save_to_directory(&self, dir: &Path, retention: Option<&mut Retention<'_>>) -> anyhow::Result<()> {
        let name = directory::name(Timestamp::now());
        self.save_to_file(&dir.join(&name))?;
        retention.map_or(Ok(()), |retention| retention.prune(dir, &name))
    }

    /// The file appears only when it is complete and on disk, and never replaces another.
    fn save_to_file(&self, path: &Path) -> anyhow::Result<()> {
        ensure!(!path.exists(), "{} already exists", path.display());
        let write_error = || format!("failed to write {}", path.display());
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut prefix = path.file_name().with_context(write_error)?.to_owned();
        prefix.push(".");
        let partial = tempfile::Builder::new().prefix(&prefix).suffix(directory::PARTIAL_SUFFIX).tempfile_in(dir);
        let mut partial = partial.with_context(write_error)?;
        // Keeps another schedule's retention from deleting it. Some network filesystems have no locks.
        let _unsupported = partial.as_file().try_lock();
        let revision = self.write(partial.as_file_mut())?;
        let persist = || -> io::Result<u64> {
            partial.as_file().sync_all()?;
            let size = partial.persist_noclobber(path)?.metadata()?.len();
            File::open(dir)?.sync_all()?;
            Ok(size)
        };
        let (size, encryption_note) = (HumanBytes(persist().with_context(write_error)?), self.encryption_note());
        terminal::line(format_args!("backed up revision {revision} to {} ({size}, {encryption_note})", path.display()))
    }

    /// Writes a backup and returns its revision.
    fn write(&self, output: &mut dyn Write) -> anyhow::Result<i64> {
        // Ports and keys may change between scheduled backups.
        let cluster = Cluster::locate(self.options)?;
        if cluster.has_external_keys {
            eprintln!(
                "warning: the backup lacks the file of --encryption-provider-config, which Secrets need; save it too"
            );
        }
        let source = match (Source::connect(&cluster.endpoints, &cluster.pki, self.options.allow_stale), &cluster.data)
        {
            (Err(_), Some(data)) if self.options.allow_stale => Err(data),
            (source, _) => Ok(source?),
        };
        let manifest = Manifest {
            created: Timestamp::now(),
            trireme: env!("CARGO_PKG_VERSION").to_owned(),
            nodes: cluster.local.as_ref().map(|local| local.nodes.len() - local.pooled.len()),
            pooled: cluster.local.as_ref().map(|local| local.pooled.clone()).unwrap_or_default(),
            instance: cluster.local.as_ref().map(|local| local.id.clone()),
            network: cluster.local.as_ref().map(|local| local.network),
            ranges: cluster.spec.as_ref().map(|spec| spec.network.clone()),
            spec: cluster.spec.as_ref().map(serde_json::to_value).transpose()?,
            first_node: cluster.local.as_ref().map(|local| local.node_name(1)),
            api_names: cluster.spec.map(|spec| spec.api.names).unwrap_or_default(),
            files: self.options.files,
            pki: keys::read(&cluster.pki)?,
        };
        format::write(output, self.passphrase.as_ref(), &manifest, |contents| {
            if let Some(state) = StateDir::existing(&self.options.state_dir).filter(|_| !manifest.files.is_empty()) {
                manifest.files.write(&state, contents)?;
            }
            let revision = match source {
                Ok(running) => running.download(contents)?,
                Err(data) => source::copy_stopped(data, contents)?,
            };
            // Its Secrets may be encrypted with a key that the manifest lacks.
            anyhow::ensure!(
                keys::read(&cluster.pki)? == manifest.pki,
                "the keys were rotated during the backup; repeat it"
            );
            Ok(revision)
        })
    }

    fn encryption_note(&self) -> &'static str {
        if self.passphrase.is_some() { "encrypted" } else { "not encrypted: it holds the cluster's keys" }
    }
}
