//! Clients that keep sending requests to a cluster, and record which succeed. The `failover` benchmark uses them too.

use std::{
    net::{Ipv4Addr, TcpStream, UdpSocket},
    path::Path,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;
use trireme_client::{Client, Config, PostParams};
use trireme_testkit::poll;

use crate::{lan::Host, support::LONG_TIMEOUT};

/// How long a client waits before it connects again.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The kernel accepts a TCP connection, so that takes less time than a request.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// The label of a [`Writer`]'s ConfigMaps.
pub(crate) const WRITER_LABEL: &str = "writer";

/// Repeats a request on a thread of its own, until it is dropped.
pub(crate) struct Probe {
    /// The number and time of each attempt that succeeded.
    successes: Arc<Mutex<Vec<(usize, Instant)>>>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Probe {
    pub(crate) fn start(mut attempt: impl FnMut(usize) -> anyhow::Result<()> + Send + 'static) -> Self {
        let mut probe = Self { successes: Arc::default(), is_stopped: Arc::default(), thread: None };
        let (successes, stop) = (probe.successes.clone(), probe.is_stopped.clone());
        probe.thread = Some(std::thread::spawn(move || {
            for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                if attempt(number).is_ok() {
                    successes.lock().unwrap_or_else(PoisonError::into_inner).push((number, Instant::now()));
                }
                std::thread::sleep(Duration::from_millis(100));
            }
        }));
        probe
    }

    pub(crate) fn http(address: &str) -> Self {
        let address = address.to_owned();
        Self::start(move |_| connect(&address))
    }

    /// Queries the cluster IP of DNS from a node.
    pub(crate) fn dns(node: &Host) -> Self {
        const QUERY: &[u8] =
            b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x03web\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
        let namespace = node.namespace.path();
        Self::start(move |_| {
            trireme_testkit::netns::enter(&namespace);
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            socket.send_to(QUERY, "10.96.0.10:53")?;
            Ok(socket.recv(&mut [0; 512]).map(drop)?)
        })
    }

    pub(crate) fn longest_gap(&self, since: Instant) -> Duration {
        let successes = self.successes.lock().unwrap_or_else(PoisonError::into_inner);
        let times = successes.iter().map(|(_, time)| *time).filter(|time| *time > since);
        let times = Vec::from_iter([since].into_iter().chain(times).chain([Instant::now()]));
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let _panicked = self.thread.take().map(JoinHandle::join);
    }
}

/// Connects to port 80 of an IPv4 address.
pub(crate) fn connect(address: &str) -> anyhow::Result<()> {
    Ok(TcpStream::connect_timeout(&(address.parse::<Ipv4Addr>()?, 80).into(), CONNECT_TIMEOUT).map(drop)?)
}

/// Creates numbered ConfigMaps.
pub(crate) struct Writer(Probe);

impl Writer {
    pub(crate) fn start(kubeconfig: &Path) -> anyhow::Result<Self> {
        let _already_installed = trireme_service::tls::ring_provider().install_default();
        let (config, mut client) = (Config::from_kubeconfig(kubeconfig, None)?, None);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self(Probe::start(move |number| {
            runtime.block_on(async {
                let connected = client.take().map_or_else(|| Client::new(config.clone()), Ok)?;
                let metadata = json!({"name": format!("write-{number}"), "labels": {WRITER_LABEL: ""}});
                let object = serde_json::from_value(json!({"metadata": metadata}))?;
                let (api, parameters) = (connected.namespaced::<ConfigMap>("default"), PostParams::default());
                tokio::time::timeout(TIMEOUT, api.create(&parameters, &object)).await??;
                client = Some(connected);
                Ok(())
            })
        })))
    }

    pub(crate) fn wait_for_writes(&self) -> anyhow::Result<()> {
        let count = || self.0.successes.lock().unwrap_or_else(PoisonError::into_inner).len();
        let before = count();
        poll::until("writes to continue", LONG_TIMEOUT, || (count() >= before + 10).then_some(()).context("none"))
    }

    pub(crate) fn longest_gap(&self, since: Instant) -> Duration {
        self.0.longest_gap(since)
    }

    /// Returns the names of the acknowledged ConfigMaps.
    pub(crate) fn stop(self) -> Vec<String> {
        self.0
            .successes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .map(|(number, _)| format!("write-{number}"))
            .collect()
    }
}
