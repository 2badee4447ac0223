//! The actor that registers the plugins whose sockets appear in `<root-dir>/plugins_registry`.

use crate::blocking;
use crate::error::{Error, Result};
use crate::files::create_private_dir;
use crate::host_paths::HostPaths;
use crate::unix_grpc::{CallError, Connection};
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use futures::future::BoxFuture;
use std::any::Any;
use std::collections::HashMap;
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

/// The client of a registered plugin. Its type is its [`Handler`]'s choice.
pub(crate) type Plugin = Arc<dyn Any + Send + Sync>;

/// Accepts the plugins of one type.
pub(crate) struct Handler {
    /// The type that the plugins report, such as `CSIPlugin`.
    pub(crate) kind: &'static str,
    /// Validates a plugin, and creates the client for its service at the socket.
    pub(crate) connect: fn(PluginInfo, PathBuf) -> BoxFuture<'static, Result<Plugin>>,
}

/// A handle to the registered plugins.
#[derive(Clone)]
pub(crate) struct Registry {
    registered: watch::Receiver<Registered>,
    /// Keeps the actor running; it stops when its last address is dropped.
    _scanner: Address<Scanner>,
}

#[derive(Default)]
struct Registered {
    /// In the order in which their sockets were created.
    plugins: Vec<Plugin>,
    initial_scan_done: bool,
}

struct Scanner {
    dir: PathBuf,
    handlers: &'static [Handler],
    host_paths: HostPaths,
    sockets: HashMap<PathBuf, Socket>,
    registered: watch::Sender<Registered>,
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
    Registered(Plugin),
}

impl Registry {
    pub(crate) fn start(root_dir: &Path, host_paths: HostPaths, handlers: &'static [Handler]) -> Result<Self> {
        let dir = root_dir.join("plugins_registry");
        create_private_dir(&dir)?;
        let (sender, registered) = watch::channel(Registered::default());
        let create = move || Scanner {
            dir: dir.clone(),
            handlers,
            host_paths: host_paths.clone(),
            sockets: HashMap::new(),
            registered: sender.clone(),
        };
        Ok(Self { registered, _scanner: actor::spawn("plugin registry", create, Limits::default()) })
    }

    /// The plugins of one type, the oldest first. During a driver's upgrade, several have the same name.
    pub(crate) fn plugins<T: Any + Send + Sync>(&self) -> Vec<Arc<T>> {
        self.registered.borrow().plugins.iter().filter_map(|plugin| plugin.clone().downcast().ok()).collect()
    }

    /// Waits until every socket that existed at startup has been tried, so that a missing plugin is really gone.
    /// Returns `false` if the actor has stopped.
    pub(crate) async fn initial_scan(&mut self) -> bool {
        self.registered.wait_for(|registered| registered.initial_scan_done).await.is_ok()
    }

    /// Waits until a plugin is added or removed.
    pub(crate) async fn changed(&mut self) {
        if self.registered.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

impl Scanner {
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
                let registration = register(path.clone(), self.handlers, self.host_paths.clone()).into_actor(self);
                ctx.spawn(registration.map(move |outcome, registry, _| registry.finish(&path, identity, outcome)));
            }
        }
        self.publish();
    }

    fn finish(&mut self, path: &Path, identity: Identity, outcome: Result<Plugin>) {
        let Some(socket) = self.sockets.get_mut(path).filter(|socket| socket.identity == identity) else { return };
        socket.state = match outcome {
            Ok(plugin) => State::Registered(plugin),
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
        let mut sockets: Vec<&Socket> = self.sockets.values().collect();
        sockets.sort_by_key(|socket| socket.identity);
        let plugins = sockets.iter().filter_map(|socket| match &socket.state {
            State::Registered(plugin) => Some(plugin.clone()),
            State::Due(_) | State::Registering => None,
        });
        let is_idle = !sockets.iter().any(|socket| matches!(socket.state, State::Registering));
        self.registered.send_if_modified(|old| {
            let new = Registered { plugins: plugins.collect(), initial_scan_done: old.initial_scan_done || is_idle };
            let address = |plugin: &Plugin| Arc::as_ptr(plugin).addr();
            let is_same = new.plugins.iter().map(address).eq(old.plugins.iter().map(address));
            let is_changed = !is_same || new.initial_scan_done != old.initial_scan_done;
            *old = new;
            is_changed
        });
    }
}

impl Actor for Scanner {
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
async fn register(socket: PathBuf, handlers: &[Handler], host_paths: HostPaths) -> Result<Plugin> {
    let connection = Connection::new(&socket, HANDSHAKE_TIMEOUT)?;
    let mut client = RegistrationClient::new(connection.channel.clone());
    let info = client.get_info(InfoRequest {}).await.map_err(CallError)?.into_inner();
    let endpoint = info.endpoint.strip_prefix("unix://").unwrap_or(&info.endpoint);
    let endpoint = if endpoint.is_empty() { socket } else { host_paths.actual(endpoint.as_ref()) };
    let outcome = match handlers.iter().find(|handler| handler.kind == info.r#type) {
        Some(handler) => (handler.connect)(info.clone(), endpoint).await,
        None => Err(Error::Pod(format!("no handler registered for plugin type: {}", info.r#type))),
    };
    let error = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let notified = client.notify_registration_status(RegistrationStatus { plugin_registered: outcome.is_ok(), error });
    let notified = notified.await;
    let plugin = outcome?;
    notified.map_err(CallError)?;
    tracing::info!(kind = info.r#type, driver = info.name, "registered plugin");
    Ok(plugin)
}
