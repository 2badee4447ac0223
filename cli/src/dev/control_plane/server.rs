//! A throwaway control plane on the loopback interface, with all its files in one private temporary directory.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::Write as _,
    net::Ipv4Addr,
    os::unix::fs::OpenOptionsExt as _,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    path::{Path, PathBuf},
    process::{Child, ExitCode},
    time::Duration,
};

use anyhow::{Context as _, bail};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};
use trireme_inspect::access::{Api, ConnectionFlags};
use trireme_machine::removal::Scratch;
use trireme_pki::{CaName, Identity, Pki};

use super::{Components, Endpoint, Port, abandoned, companion};
use crate::{dev::objects, ui::terminal};

const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const MONITOR_INTERVAL: Duration = Duration::from_millis(200);

/// What to do once the server is ready.
#[derive(clap::Args)]
pub(in crate::dev) struct Session {
    /// A command to run with KUBECONFIG set, after which the server stops. Without one it runs until it is interrupted.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Its processes stop and its files go when it is dropped.
pub(crate) struct Server {
    processes: Vec<(String, Child)>,
    dir: Scratch,
    _lock: File,
}

impl Server {
    pub(in crate::dev) fn new() -> anyhow::Result<Self> {
        let dir = Scratch::new_in(&std::env::temp_dir(), "trireme-").context("cannot create a temporary directory")?;
        let _lock = abandoned::lock(dir.path())?;
        abandoned::remove_beside(dir.path());
        Ok(Self { processes: Vec::new(), dir, _lock })
    }

    pub(in crate::dev) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The store's directory, which may be filled before the start.
    pub(in crate::dev) fn data_dir(&self) -> PathBuf {
        self.path("data")
    }

    /// Starts everything, and returns a client once Pods can be created and scheduled. `flags` are the API server's.
    pub(in crate::dev) async fn start(&mut self, components: &Components, flags: &[String]) -> anyhow::Result<Api> {
        let pki = Pki::open(&self.path("pki"))?;
        let ports = [Port::reserve()?, Port::reserve()?, Port::reserve()?, Port::reserve()?];
        let [store, peer, https, resources] = ports.each_ref().map(|port| port.number);
        let file = |flag: &str, path: &Path| format!("--{flag}={}", path.display());
        let store_url = format!("https://127.0.0.1:{store}");
        let store_ca = pki.ca_file(CaName::Store);
        let member = pki.issue(&Identity::store_member("default", &[]))?;
        let mut words = vec![
            "trireme-store".to_owned(),
            file("data-dir", &self.data_dir()),
            format!("--listen-client-urls={store_url}"),
            format!("--listen-peer-urls=https://127.0.0.1:{peer}"),
            format!("--initial-advertise-peer-urls=https://127.0.0.1:{peer}"),
        ];
        for prefix in ["", "peer-"] {
            let files = [("cert-file", &member.cert), ("key-file", &member.key), ("trusted-ca-file", &store_ca)];
            words.extend(files.map(|(flag, path)| file(&format!("{prefix}{flag}"), path)));
            words.push(format!("--{prefix}client-cert-auth"));
        }
        self.spawn(None, &words)?;

        let serving = pki.issue(&Identity::apiserver(&[], "10.96.0.1", "cluster.local"))?;
        let client = pki.issue(&Identity::apiserver_store_client())?;
        let ca = pki.ca_file(CaName::Cluster);
        let mut words = vec![
            "trireme-apiserver".to_owned(),
            format!("--etcd-servers={store_url}"),
            file("etcd-cafile", &store_ca),
            file("etcd-certfile", &client.cert),
            file("etcd-keyfile", &client.key),
            "--bind-address=127.0.0.1".to_owned(),
            format!("--secure-port={https}"),
            format!("--resources-port={resources}"),
            "--endpoint-reconciler-type=none".to_owned(),
            file("tls-cert-file", &serving.cert),
            file("tls-private-key-file", &serving.key),
            file("client-ca-file", &ca),
            file("token-auth-file", &pki.token_file()),
            file("service-account-key-file", &pki.service_account_public_key()),
            file("service-account-signing-key-file", &pki.service_account_key()),
            "--authorization-mode=RBAC".to_owned(),
            // Otherwise the store's memory would grow for minutes with what the resets delete. A StaleList needs history.
            format!("--etcd-compaction-interval={}", if components.faults { "5m" } else { "30s" }),
        ];
        words.extend(components.server_flags());
        // As under envtest: without its controller, no namespace has the default ServiceAccount.
        let has_accounts = components.controllers() == Some("*");
        words.extend((!has_accounts).then(|| "--disable-admission-plugins=ServiceAccount".to_owned()));
        words.extend_from_slice(flags);
        self.spawn(None, &words)?;

        let kubeconfig = self.write_kubeconfig("kubeconfig", &pki, https, &json!({"token": pki.admin_token()?}))?;
        // With a user of their own, the components' requests are not taken for those of the test.
        let own = pki.issue(&Identity::user("trireme-test-server", Some("system:masters")))?;
        let own = json!({"client-certificate": own.cert, "client-key": own.key});
        let own = self.write_kubeconfig("components.kubeconfig", &pki, https, &own)?;
        let signing_key = pki.service_account_key();
        let endpoint = Endpoint {
            resources: (Ipv4Addr::LOCALHOST, resources).into(),
            signing_key: Some(&signing_key),
            root_ca: Some(&ca),
        };
        components.commands(&endpoint).iter().try_for_each(|words| self.spawn(Some(&own), words))?;

        let access = ConnectionFlags { kubeconfig: Some(kubeconfig), ..ConnectionFlags::default() };
        let api = objects::connect(&access).await?;
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        while !is_ready(&api, components.nodes, has_accounts).await {
            self.check_processes()?;
            anyhow::ensure!(Instant::now() < deadline, "the server is not ready after {} s", STARTUP_TIMEOUT.as_secs());
            sleep(POLL_INTERVAL).await;
        }
        Ok(api)
    }

    /// It is JSON, so that a program without a YAML parser can read it.
    fn write_kubeconfig(&self, name: &str, pki: &Pki, port: u16, user: &Value) -> anyhow::Result<PathBuf> {
        let ca = STANDARD.encode(pki.ca(CaName::Cluster).certificate());
        let cluster = json!({"server": format!("https://127.0.0.1:{port}"), "certificate-authority-data": ca});
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "trireme-test",
            "clusters": [{"name": "trireme-test", "cluster": cluster}],
            "users": [{"name": "admin", "user": user}],
            "contexts": [{"name": "trireme-test", "context": {"cluster": "trireme-test", "user": "admin"}}],
        });
        let path = self.path(name);
        File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?
            .write_all(kubeconfig.to_string().as_bytes())?;
        Ok(path)
    }

    fn spawn(&mut self, kubeconfig: Option<&Path>, words: &[String]) -> anyhow::Result<()> {
        let name = words[0].trim_start_matches("trireme-").to_owned();
        let log = File::create(self.path(&format!("{name}.log")))?;
        let mut command = companion::command(kubeconfig, words)?;
        // In its own group, it outlives a Ctrl-C that the user's command handles.
        let child = command.stdout(log.try_clone()?).stderr(log).process_group(0).spawn();
        self.processes.push((name, child?));
        Ok(())
    }

    fn check_processes(&mut self) -> anyhow::Result<()> {
        for (name, process) in &mut self.processes {
            if let Some(status) = process.try_wait()? {
                let log = fs::read_to_string(self.dir.path().join(format!("{name}.log"))).unwrap_or_default();
                let error = log.lines().rfind(|line| line.contains(" ERROR ") || line.starts_with("error:"));
                bail!("{name} has exited ({status}): {}", error.or(log.lines().last()).unwrap_or("it logged nothing"));
            }
        }
        Ok(())
    }

    /// Runs the session's command, or else waits. Returns the command's exit code.
    pub(in crate::dev) async fn serve(mut self, session: &Session, signals: &mut Signals) -> anyhow::Result<ExitCode> {
        let kubeconfig = self.path("kubeconfig");
        let mut finished = std::pin::pin!(async move {
            if let Some((program, arguments)) = session.command.split_first() {
                #[allow(clippy::disallowed_methods, reason = "the command is the user's")]
                let mut command = tokio::process::Command::new(program);
                return signals.run(command.args(arguments).env("KUBECONFIG", kubeconfig)).await;
            }
            terminal::line(format_args!("export KUBECONFIG={}", trireme_machine::shell::quoted(&kubeconfig)))?;
            eprintln!("The server is ready, and its logs are beside that file. Press Ctrl-C to stop and delete it.");
            signals.next().await;
            anyhow::Ok(ExitCode::SUCCESS)
        });
        loop {
            tokio::select! {
                code = &mut finished => return code,
                () = sleep(MONITOR_INTERVAL) => self.check_processes()?,
            }
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        for (_, process) in self.processes.iter_mut().rev() {
            let _exited = process.kill().and_then(|()| process.wait());
        }
    }
}

async fn is_ready(api: &Api, nodes: u8, has_accounts: bool) -> bool {
    let are_schedulable = async || {
        let list =
            api.get("/api/v1/nodes?labelSelector=trireme.dev/simulated").await.map(|it| it.body).unwrap_or_default();
        let untainted = list["items"].as_array().into_iter().flatten().filter(|node| node["spec"]["taints"].is_null());
        untainted.count() >= usize::from(nodes)
    };
    api.get_plain("/readyz").await.is_ok()
        && (!has_accounts || api.get("/api/v1/namespaces/default/serviceaccounts/default").await.is_ok())
        && (nodes == 0 || are_schedulable().await)
}

/// The signals that end a command, which then cleans up.
pub(crate) struct Signals([tokio::signal::unix::Signal; 3]);

impl Signals {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Self([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?]))
    }

    /// Runs a user's command, passes the signals on to it, and returns its exit code.
    pub(in crate::dev) async fn run(&mut self, command: &mut tokio::process::Command) -> anyhow::Result<ExitCode> {
        let child = command.kill_on_drop(true).spawn();
        let mut child = child.with_context(|| format!("cannot run {}", command.as_std().get_program().display()))?;
        let pid = Pid::from_raw(i32::try_from(child.id().context("the command has no process ID")?)?);
        let status = loop {
            let signal = tokio::select! {
                status = child.wait() => break status?,
                signal = self.next() => signal,
            };
            // A terminal sends SIGINT to the command too.
            if signal != Signal::SIGINT || !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
                let _exited = kill(pid, signal);
            }
        };
        let code = status.code().or(status.signal().map(|signal| 128 + signal));
        Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
    }

    pub(crate) async fn next(&mut self) -> Signal {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => Signal::SIGINT,
            _ = terminate.recv() => Signal::SIGTERM,
            _ = hangup.recv() => Signal::SIGHUP,
        }
    }

    /// Cancels `work` at a signal.
    pub(in crate::dev) async fn interrupt<T>(
        &mut self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        tokio::select! {
            result = work => result,
            signal = self.next() => bail!("interrupted by {signal}"),
        }
    }
}
