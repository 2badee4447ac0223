//! Replaces the CAs, the service account key, the encryption key and the administrator's token.
//!
//! [`trireme_pki::rotation`] computes each stage. This machine switches to it first, then the others of the control plane
//! one at a time, then the joined nodes. The next stage begins only when all have. The only state is this machine's key
//! files, and a machine that already has them does nothing, so an interrupted run can be repeated.

pub mod control_plane;
pub mod node;
pub mod record;
mod secrets;
mod warning;

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use tokio::{runtime::Runtime, time::timeout};
use trireme_machine::state::{StateDir, keys, lock};
use trireme_pki::rotation::{self, Files, Stage};
use trireme_service::connect::full_body;

use self::record::Record;
pub use self::warning::warning;
use crate::{
    Progress,
    admin::AdminClient,
    membership::registry,
    remote::{Failure, Remote},
};

/// How long a machine may be unreachable while it restarts its kubelet.
const RESTART_TIMEOUT: Duration = Duration::from_secs(120);
/// Shorter than [`RESTART_TIMEOUT`], so that a leader that waits for this machine outlasts it.
const PING_TIMEOUT: Duration = Duration::from_secs(60);
/// Kubernetes' clients read their token's file again every minute.
const TOKEN_RELOAD_SECONDS: i64 = 120;
/// The API server's flags that name rotated files, apart from the encryption configuration.
const KEY_FLAGS: [&str; 7] = [
    "client-ca-file",
    "requestheader-client-ca-file",
    "kubelet-certificate-authority",
    "tls-cert-file",
    "token-auth-file",
    "service-account-key-file",
    "service-account-signing-key-file",
];
/// How many joined nodes switch at once.
const CONCURRENCY: usize = 8;

/// Switches every machine to new keys, and keeps accepting the old ones.
pub fn switch(state: &StateDir, progress: &Progress) -> anyhow::Result<()> {
    rotate(state, progress, |machines, files, recorded| {
        let spec = state.spec()?.unwrap_or_default();
        if !rotation::covers_encryption(&files) || spec.setting("apiserver", "encryption-provider-config").is_some() {
            progress.warn("the encryption configuration is your own, so its keys are not replaced");
        }
        begin(machines, files, recorded)
    })
}

/// Stops accepting the old keys. With `force`, it does not wait for Pods to read their new tokens.
pub fn drop_old_keys(state: &StateDir, force: bool, progress: &Progress) -> anyhow::Result<()> {
    rotate(state, progress, |machines, files, recorded| finish(machines, files, recorded, force))
}

/// Checks that this machine can lead the rotation, and calls `step`.
fn rotate(
    state: &StateDir,
    progress: &Progress,
    step: impl FnOnce(&Machines<'_>, Files, Option<Record>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let own_name = state.cluster()?.context("this machine runs no control plane")?.node_name(1);
    let spec = state.spec()?.context("this cluster was started by an earlier release; run `trireme up` first")?;
    if let Some(flag) = KEY_FLAGS.iter().find(|flag| spec.setting("apiserver", flag).is_some()) {
        bail!("apiserver.{flag} is set, so the API server would not get the new keys; remove that setting first");
    }
    let _lock = lock::acquire(&state.pki_dir())?;
    keys::finish_replacing(&state.pki_dir())?;
    let machines = Machines::find(state, own_name, progress)?;
    let files = keys::read(&state.pki_dir())?;
    // Another leader answers no ping until it is done, and it needs this lock. It may also begin during the pings.
    machines.read_own_record()?;
    let responses = machines.runtime.block_on(machines.ping());
    let recorded = machines.read_own_record()?;
    responses?;
    step(&machines, files, recorded)
}

fn begin(machines: &Machines<'_>, files: Files, recorded: Option<Record>) -> anyhow::Result<()> {
    // The administrator's token changes.
    let api = || AdminClient::open(machines.state);
    let runtime = &machines.runtime;
    // Before anything changes, in case the keys cannot be rotated.
    let added = (Stage::of(&files) == Stage::Settled).then(|| rotation::advance(&files)).transpose()?;
    let is_half_finished = added.is_some() && recorded.as_ref().is_some_and(|record| record.switched.is_some());
    ensure!(!is_half_finished, "the last rotation was interrupted; run `trireme rotate-keys --finish` again");
    let exists = recorded.is_some();
    let machine = machines.own_name.clone();
    let names = || machines.servers.iter().map(|server| server.name.clone()).chain([machine.clone()]).collect();
    let mut record = Record { servers: recorded.map_or_else(names, |record| record.servers), machine, switched: None };
    runtime.block_on(record::write(&api()?, &record, exists))?;
    runtime.block_on(secrets::delete_join_tokens(&api()?))?;
    let mut files = added.unwrap_or(files);
    if Stage::of(&files) == Stage::Added {
        machines.switch_to(&files, "Adding the new keys")?;
        files = rotation::advance(&files)?;
    }
    machines.switch_to(&files, "Switching to the new keys")?;
    let with_token = runtime.block_on(secrets::rewrite(&api()?))?;
    record.switched = Some(Timestamp::now());
    runtime.block_on(record::write(&api()?, &record, true))?;
    machines.progress.result(&next_steps(machines.state, &with_token))
}

fn finish(machines: &Machines<'_>, mut files: Files, recorded: Option<Record>, force: bool) -> anyhow::Result<()> {
    let api = || AdminClient::open(machines.state);
    let runtime = &machines.runtime;
    let Some(Record { switched: Some(switched), servers, .. }) = recorded else {
        bail!("run `trireme rotate-keys` without --finish first")
    };
    if Stage::of(&files) == Stage::Switched {
        let remaining = TOKEN_RELOAD_SECONDS - Timestamp::now().duration_since(switched).as_secs();
        ensure!(force || remaining <= 0, "Pods may still use their old tokens; wait {remaining} s, or add --force");
        files = rotation::advance(&files)?;
    }
    machines.switch_to(&files, "Dropping the old keys")?;
    for secret in runtime.block_on(secrets::reissue_tokens(&api()?))? {
        machines.progress.result(&format!("The Secret {secret} gets a new token."))?;
    }
    runtime.block_on(record::delete(&api()?))?;
    for name in servers.iter().filter(|name| **name != machines.own_name && !machines.has_server(name)) {
        let warning = format!("{name} was removed during the rotation and may have the new keys; rotate them again");
        machines.progress.warn(warning);
    }
    machines.progress.result("The old keys are no longer accepted. Take a new backup: earlier ones have the old keys.")
}

fn next_steps(state: &StateDir, with_token: &[String]) -> String {
    let mut text = format!(
        "The cluster uses the new keys, and still accepts the old ones. Now replace:\n  - every copy of {}\n  - the client \
         certificates that you have issued\n",
        state.kubeconfig().display()
    );
    text.extend(with_token.iter().map(|secret| {
        format!("  - every copy of the token in the Secret {secret}: create another such Secret, and use its token\n")
    }));
    text + "Pods get new tokens by themselves. In two minutes or later, run `trireme rotate-keys --finish`."
}

/// This machine and the others.
struct Machines<'a> {
    state: &'a StateDir,
    own_name: String,
    progress: &'a Progress,
    runtime: Runtime,
    servers: Vec<Remote>,
    nodes: Vec<Remote>,
}

impl<'a> Machines<'a> {
    fn find(state: &'a StateDir, own_name: String, progress: &'a Progress) -> anyhow::Result<Self> {
        let runtime = trireme_machine::runtime()?;
        let (servers, nodes) = runtime.block_on(async {
            let remotes = Remote::list(state).await.context("the cluster must be running")?;
            let is_member = state.cluster()?.is_some_and(|cluster| cluster.member.is_some());
            let registered =
                if is_member { registry::read(&AdminClient::open(state)?).await?.servers } else { Default::default() };
            for name in registered.keys().filter(|name| **name != own_name) {
                ensure!(remotes.iter().any(|remote| remote.name == *name), unavailable(name, "it has no Node"));
            }
            anyhow::Ok(remotes.into_iter().partition(|remote| registered.contains_key(&remote.name)))
        })?;
        Ok(Self { state, own_name, progress, runtime, servers, nodes })
    }

    /// Fails unless all respond.
    async fn ping(&self) -> anyhow::Result<()> {
        for remote in self.servers.iter().chain(&self.nodes) {
            let ping = timeout(PING_TIMEOUT, remote.send(self.state, "ping", full_body(Bytes::new())));
            let response = ping.await.map_err(|_| anyhow!("{}: its agent is busy; try again later", remote.name))?;
            response.map_err(|failure| anyhow!(unavailable(&remote.name, failure)))?;
        }
        Ok(())
    }

    /// The record of the rotation in progress. Fails if another machine leads it.
    fn read_own_record(&self) -> anyhow::Result<Option<Record>> {
        let recorded = self.runtime.block_on(record::read(&AdminClient::open(self.state)?))?;
        if let Some(other) = recorded.as_ref().filter(|record| self.has_server(&record.machine)) {
            bail!("{} has begun a rotation; continue it there", other.machine);
        }
        Ok(recorded)
    }

    fn has_server(&self, name: &str) -> bool {
        self.servers.iter().any(|server| server.name == name)
    }

    fn switch_to(&self, files: &Files, description: &str) -> anyhow::Result<()> {
        self.progress.line(description);
        control_plane::apply(self.state, files)?;
        self.progress.line("  ready   this machine");
        let keys = Bytes::from(control_plane::encrypt(files)?);
        let bundle = Bytes::from(files["ca.crt"].clone());
        self.runtime.block_on(async {
            for server in &self.servers {
                self.send(server, "keys", &keys).await?;
            }
            let nodes = stream::iter(&self.nodes).map(|node| self.send(node, "ca", &bundle));
            nodes.buffer_unordered(CONCURRENCY).try_collect().await
        })
    }

    /// The request restarts the kubelet that serves it, so the response comes from a later attempt.
    async fn send(&self, remote: &Remote, request: &str, body: &Bytes) -> anyhow::Result<()> {
        let started = Instant::now();
        while let Err(failure) = remote.send(self.state, request, full_body(body.clone())).await {
            let may_be_restarting = matches!(failure, Failure::Connection(_)) && started.elapsed() < RESTART_TIMEOUT;
            ensure!(may_be_restarting, "{}: {failure}\nFix that, and run the same command again.", remote.name);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.progress.line(&format!("  ready   {}", remote.name));
        Ok(())
    }
}

fn unavailable(name: &str, reason: impl std::fmt::Display) -> String {
    format!("{name}: {reason}\nEvery machine needs the new keys. Start or upgrade it, or run `trireme remove {name}`.")
}
