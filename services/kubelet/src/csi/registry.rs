//! The actor that registers the plugins whose sockets appear in `<root-dir>/plugins_registry`.

use super::driver::{self, CallError, Driver};
use crate::blocking;
use crate::error::{Error, Result};
use crate::files::create_private_dir;
use crate::host_paths::HostPaths;
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::watch;
use trireme_proto::pluginregistration::registration_client::RegistrationClient;
use trireme_proto::pluginregistration::{InfoRequest, PluginInfo, RegistrationStatus};
use trireme_service::actor::{self, Address, Limits};
use trireme_service::backoff::exponential;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(120);

/// The drivers that can be called.
#[derive(Debug, Default)]
pub(super) struct RegisteredDrivers {
    pub(super) drivers: BTreeMap<String, Arc<Driver>>,
    /// Every socket that existed at startup has been tried, so a driver that is missing here has really been removed.
    pub(super) initial_scan_done: bool,
}

pub(super) struct Registry {
    dir: PathBuf,
    host_paths: HostPaths,
    sockets: HashMap<PathBuf, Socket>,
    registered: watch::Sender<RegisteredDrivers>,
}

struct Socket {
    identity: Identity,
    state: State,
    failures: u32,
}

/// Changes when a restarted plugin creates its socket again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    created: SystemTime,
    inode: u64,
}

enum State {
    Due(Instant),
    Registering,
    Registered(Arc<Driver>),
}

impl Registry {
    pub(super) fn start(
        root_dir: &Path,
        host_paths: HostPaths,
    ) -> Result<(Address<Self>, watch::Receiver<RegisteredDrivers>)> {
        let dir = root_dir.join("plugins_registry");
        create_private_dir(&dir)?;
        let (registered, receiver) = watch::channel(RegisteredDrivers::default());
        let create = move || Self {
            dir: dir.clone(),
            host_paths: host_paths.clone(),
            sockets: HashMap::new(),
            registered: registered.clone(),
        };
        Ok((actor::spawn("plugin registry", create, Limits::default()), receiver))
    }

    fn scan(&mut self, ctx: &mut Context<Self>) {
        let dir = self.dir.clone();
        ctx.spawn(blocking::run(move || Ok(find_sockets(&dir))).into_actor(self).map(|found, registry, ctx| {
            if let Ok(found) = found {
                registry.reconcile(found, ctx);
            }
            ctx.run_later(SCAN_INTERVAL, Self::scan);
        }));
    }

    fn reconcile(&mut self, found: HashMap<PathBuf, Identity>, ctx: &mut Context<Self>) {
        let now = Instant::now();
        self.sockets.retain(|path, socket| found.get(path) == Some(&socket.identity));
        for (path, identity) in found {
            let new = Socket { identity, state: State::Due(now), failures: 0 };
            let socket = self.sockets.entry(path.clone()).or_insert(new);
            if matches!(socket.state, State::Due(due) if due <= now) {
                socket.state = State::Registering;
                let registration = register(path.clone(), self.host_paths.clone()).into_actor(self);
                ctx.spawn(registration.map(move |outcome, registry, _| registry.finish(&path, identity, outcome)));
            }
        }
        self.publish();
    }

    fn finish(&mut self, path: &Path, identity: Identity, outcome: Result<Driver>) {
        let Some(socket) = self.sockets.get_mut(path).filter(|socket| socket.identity == identity) else { return };
        socket.state = match outcome {
            Ok(driver) => {
                tracing::info!(driver = driver.name, "registered CSI driver");
                State::Registered(Arc::new(driver))
            }
            Err(error) => {
                tracing::warn!(%error, socket = %path.display(), "failed to register plugin");
                let backoff = exponential(SCAN_INTERVAL, MAX_RETRY_DELAY, socket.failures);
                socket.failures += 1;
                State::Due(Instant::now() + backoff)
            }
        };
        self.publish();
    }

    fn publish(&self) {
        // During a driver's upgrade two sockets may have the same name; the newer one wins.
        let mut sockets: Vec<&Socket> = self.sockets.values().collect();
        sockets.sort_by_key(|socket| socket.identity);
        let mut drivers = BTreeMap::new();
        for socket in &sockets {
            if let State::Registered(driver) = &socket.state {
                drivers.insert(driver.name.clone(), driver.clone());
            }
        }
        let is_idle = !sockets.iter().any(|socket| matches!(socket.state, State::Registering));
        self.registered.send_if_modified(|old| {
            let new = RegisteredDrivers { drivers, initial_scan_done: old.initial_scan_done || is_idle };
            let is_same = new.drivers.values().map(Arc::as_ptr).eq(old.drivers.values().map(Arc::as_ptr));
            let is_changed = !is_same || new.initial_scan_done != old.initial_scan_done;
            *old = new;
            is_changed
        });
    }
}

impl Actor for Registry {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.scan(ctx);
    }
}

/// The sockets at any depth below `dir`, except hidden ones. Blocks.
fn find_sockets(dir: &Path) -> HashMap<PathBuf, Identity> {
    let mut found = HashMap::new();
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".")) {
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            found.extend(find_sockets(&entry.path()));
        } else if metadata.file_type().is_socket() {
            let created = metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH);
            found.insert(entry.path(), Identity { created, inode: metadata.ino() });
        }
    }
    found
}

/// Performs the registration handshake, and notifies the plugin of success or failure.
async fn register(socket: PathBuf, host_paths: HostPaths) -> Result<Driver> {
    let mut plugin = RegistrationClient::new(driver::channel(&socket, HANDSHAKE_TIMEOUT)?);
    let info = plugin.get_info(InfoRequest {}).await.map_err(CallError)?.into_inner();
    let outcome = async {
        validate(&info)?;
        let endpoint = info.endpoint.strip_prefix("unix://").unwrap_or(&info.endpoint);
        let endpoint = if endpoint.is_empty() { socket } else { host_paths.actual(endpoint.as_ref()) };
        Driver::connect(info.name.clone(), &endpoint).await
    }
    .await;
    let error = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let notified = plugin.notify_registration_status(RegistrationStatus { plugin_registered: outcome.is_ok(), error });
    let notified = notified.await;
    let driver = outcome?;
    notified.map_err(CallError)?;
    Ok(driver)
}

fn validate(info: &PluginInfo) -> Result<()> {
    if info.r#type != "CSIPlugin" {
        return Err(Error::Pod(format!("no handler registered for plugin type: {}", info.r#type)));
    }
    if !info.supported_versions.iter().any(|version| version.trim_start_matches('v').starts_with("1.")) {
        let (name, versions) = (&info.name, &info.supported_versions);
        return Err(Error::Pod(format!("CSI driver {name} supports versions {versions:?}, but version 1 is required")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_storage_drivers_of_version_one_are_accepted() {
        let check = |kind: &str, version: &str| {
            let supported_versions = vec![version.to_owned()];
            validate(&PluginInfo { r#type: kind.to_owned(), supported_versions, ..PluginInfo::default() })
        };
        check("CSIPlugin", "1.0.0").unwrap();
        check("CSIPlugin", "v1.12.0").unwrap();
        check("CSIPlugin", "0.3.0").unwrap_err();
        check("CSIPlugin", "10.0.0").unwrap_err();
        let other = check("DRAPlugin", "1.0.0").unwrap_err();
        assert_eq!(other.to_string(), "no handler registered for plugin type: DRAPlugin");
    }
}
