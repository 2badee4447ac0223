//! Publishes this machine's changes, and applies those of the others.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Context as _;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};
use trireme_cluster::{Spec, failover::AGENT_PORT};
use trireme_machine::{
    process::{control::Submission, probe},
    shell,
    state::{StateDir, lock},
};

use super::{
    fields,
    local::Changes,
    rollout::{Lag, Rollout, Step},
};
use crate::{Progress, admin::AdminClient, converge, membership::registry};

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
/// It is a Secret because the value of a flag may be one.
const NAME: &str = "trireme-specification";
const KEY: &str = "rollout.json";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of [`follow`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Round {
    /// Nothing is to be done until the Secret, the list of machines or this machine's specification changes.
    Idle,
    /// A step waits for the machine to become healthy, or for a command to finish.
    Blocked,
    /// It has taken a step, and another may follow.
    Stepped,
}

/// The rollout, and the Secret's version if it exists.
async fn read(api: &AdminClient) -> anyhow::Result<(Rollout, Value)> {
    let Some(mut secret) = api.get_opt(&format!("{SECRETS}/{NAME}")).await? else { return Ok(Default::default()) };
    // The parser's error could quote a value.
    let parse = || {
        let text = String::from_utf8(STANDARD.decode(secret["data"][KEY].as_str()?).ok()?).ok()?;
        serde_json::from_str(&trireme_cluster::rename_stored_flags(&text)).ok()
    };
    let rollout = parse().with_context(|| format!("the Secret kube-system/{NAME} is invalid; delete it"))?;
    Ok((rollout, secret["metadata"]["resourceVersion"].take()))
}

/// Fails if another machine has written it since `version`.
async fn write(api: &AdminClient, rollout: &Rollout, version: &Value) -> anyhow::Result<()> {
    let data = json!({KEY: STANDARD.encode(serde_json::to_vec(rollout)?)});
    let secret = json!({"metadata": {"name": NAME, "resourceVersion": version}, "data": data});
    match version {
        Value::Null => api.create(SECRETS, &secret).await.map(drop),
        _ => api.merge(&format!("{SECRETS}/{NAME}"), &secret).await,
    }
}

/// Deletes the changes that a restored cluster has from the original's machines.
pub(crate) async fn forget_sharing(state: &StateDir, api: &AdminClient) -> anyhow::Result<()> {
    Changes::update(state, |changes| changes.position = None)?;
    api.delete(&format!("{SECRETS}/{NAME}")).await
}

/// Adds the changes since `revision` to the specification in a token. Returns it with its new revision.
pub(crate) async fn catch_up(api: &AdminClient, spec: &Spec, revision: u64) -> anyhow::Result<(Spec, u64)> {
    let (changes, revision) = read(api).await?.0.for_joining(revision);
    Ok((fields::apply(spec, &changes)?, revision))
}

/// Calls `notify` once it is watching the Secret, and after each change. Returns when the API server ends the watch.
pub async fn watch(state: &StateDir, notify: impl Fn()) -> anyhow::Result<()> {
    AdminClient::open(state)?.watch(SECRETS, NAME, notify).await
}

/// The machines that lack a change.
pub async fn progress(state: &StateDir) -> anyhow::Result<Vec<Lag>> {
    let api = AdminClient::open(state)?;
    let ((rollout, _), registry) = tokio::try_join!(read(&api), registry::read_latest(&api))?;
    let registered = registry.servers.keys().cloned().collect();
    let mut lags = rollout.lags(&registered, &registered);
    if !lags.is_empty() {
        // Its API server would not tell, because a machine restarts that while it applies a change.
        let connections = registry.servers.iter().map(|(name, server)| async move {
            let connection = timeout(CONNECT_TIMEOUT, TcpStream::connect((server.address, AGENT_PORT))).await;
            matches!(connection, Ok(Ok(_))).then(|| name.clone())
        });
        lags = rollout.lags(&registered, &join_all(connections).await.into_iter().flatten().collect());
    }
    let Changes { position, is_on_trial, .. } = Changes::read(state)?;
    let current = fields::of(&super::stored(state)?)?;
    let unapplied = position.filter(|_| !is_on_trial).map(|position| position.unapplied(&current)).unwrap_or_default();
    if !unapplied.is_empty() {
        let file = state.spec_file();
        let message = format!(
            "the edit of {} in cluster.json is not applied, so this machine neither shares nor follows changes; undo it, \
             or run `trireme up --state-dir {} --config {}`",
            fields::names(&unapplied),
            shell::quoted(state.root()),
            shell::quoted(&file),
        );
        lags.push(Lag { message, has_failed: false });
    }
    Ok(lags)
}

/// Takes this machine's next step, if it is healthy and no command is changing it.
pub fn follow(state: &StateDir, progress: &Progress) -> anyhow::Result<Round> {
    let member = state.cluster()?.and_then(|cluster| cluster.member);
    let Some((member, position)) = member.zip(Changes::read(state)?.position) else { return Ok(Round::Idle) };
    let runtime = trireme_machine::runtime()?;
    let api = AdminClient::open(state)?;
    let previous = super::stored(state)?;
    let (rollout, version) = runtime.block_on(read(&api))?;
    let registered = BTreeSet::from_iter(runtime.block_on(registry::read_latest(&api))?.servers.into_keys());
    let step = rollout.next(&member.name, &registered, &position, &fields::of(&previous)?);
    let is_idle = step.rollout == rollout && step.position == position && step.apply.is_empty();
    if is_idle || !registered.contains(&member.name) {
        return Ok(Round::Idle);
    }
    // A failure is published even if the previous specification fails too.
    let may_step = || step.position.failure.is_some() || runtime.block_on(is_healthy(state));
    let lock = if may_step() { lock::try_acquire(state.root())? } else { None };
    let Some(lock) = lock else { return Ok(Round::Blocked) };
    // A command may have finished since.
    if super::stored(state)? != previous || Changes::read(state)?.position != Some(position) || !may_step() {
        return Ok(Round::Blocked);
    }
    let Step { rollout: next, position, apply } = step;
    if next != rollout
        && let Err(error) = runtime.block_on(write(&api, &next, &version))
    {
        // All machines notice a change at once, and only one gets the turn.
        return if runtime.block_on(read(&api))?.1 == version { Err(error) } else { Ok(Round::Blocked) };
    }
    Changes::update(state, |changes| changes.position = Some(position))?;
    if apply.is_empty() {
        return Ok(Round::Stepped);
    }
    progress.line(&format!("applying the change to {}", fields::names(&apply)));
    let spec = fields::apply(&previous, &apply).and_then(|spec| super::file::complete(spec, "/".as_ref(), Some(state)));
    if let Err(error) = spec.and_then(|spec| super::change(state, &previous, &spec, &lock, progress)) {
        progress.warn(format_args!("{error:#}"));
        // The rest is a service's log, which belongs on this machine.
        let failure = format!("{error:#}").lines().next().map(|reason| (next.revision(), reason.to_owned()));
        Changes::update(state, |changes| changes.position.iter_mut().for_each(|it| it.failure.clone_from(&failure)))?;
    }
    Ok(Round::Stepped)
}

/// Whether the required processes run as they are planned, and are ready.
async fn is_healthy(state: &StateDir) -> bool {
    let processes = state.processes();
    let Ok(Some(Submission { plan, revision, .. })) = processes.submission() else { return false };
    for process in plan.processes.iter().filter(|process| !converge::is_optional(process)) {
        if processes.pid(&process.name).is_none() || probe::check(&process.ready).await.is_err() {
            return false;
        }
    }
    processes.status().is_some_and(|status| status.revision == revision && !status.is_replacing)
}
