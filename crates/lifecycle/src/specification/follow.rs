//! Publishes this machine's changes, and applies those of the others.

use std::collections::BTreeSet;

use anyhow::Context as _;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use trireme_machine::{
    process::probe,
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
const ATTEMPTS: usize = 5;

/// The rollout, and the Secret's version if it exists.
async fn read(api: &AdminClient) -> anyhow::Result<(Rollout, Value)> {
    let Some(mut secret) = api.get_opt(&format!("{SECRETS}/{NAME}")).await? else { return Ok(Default::default()) };
    // The parser's error could quote a value.
    let parse = || serde_json::from_slice(&STANDARD.decode(secret["data"][KEY].as_str()?).ok()?).ok();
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

async fn registered(api: &AdminClient) -> anyhow::Result<BTreeSet<String>> {
    Ok(registry::read_latest(api).await?.servers.into_keys().collect())
}

/// Deletes the changes that a restored cluster has from the original's machines.
pub(crate) async fn forget_sharing(state: &StateDir, api: &AdminClient) -> anyhow::Result<()> {
    Changes::update(state, |changes| changes.position = None)?;
    api.delete(&format!("{SECRETS}/{NAME}")).await
}

/// The machines that lack a change.
pub async fn progress(state: &StateDir) -> anyhow::Result<Vec<Lag>> {
    let api = AdminClient::open(state)?;
    Ok(read(&api).await?.0.lags(&registered(&api).await?))
}

/// Takes this machine's next step, if it is healthy and no command is changing it. Returns whether it has taken one.
pub fn follow(state: &StateDir, progress: &Progress) -> anyhow::Result<bool> {
    let Some(name) = state.cluster()?.and_then(|cluster| cluster.member).map(|member| member.name) else {
        return Ok(false);
    };
    let Some(position) = Changes::read(state)?.position else { return Ok(false) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let api = AdminClient::open(state)?;
    let previous = super::stored(state)?;
    let (rollout, version) = runtime.block_on(read(&api))?;
    let registered = runtime.block_on(registered(&api))?;
    let step = rollout.next(&name, &registered, &position, &fields::of(&previous)?);
    let is_idle = step.rollout == rollout && step.position == position && step.apply.is_empty();
    if is_idle || !registered.contains(&name) || !runtime.block_on(is_healthy(state)) {
        return Ok(false);
    }
    let Some(lock) = lock::try_acquire(state.root())? else { return Ok(false) };
    // A command may have finished since.
    if super::stored(state)? != previous || !runtime.block_on(is_healthy(state)) {
        return Ok(false);
    }
    let Step { rollout: next, position, apply } = step;
    if next != rollout {
        runtime.block_on(write(&api, &next, &version))?;
    }
    Changes::update(state, |changes| changes.position = Some(position))?;
    if apply.is_empty() {
        return Ok(true);
    }
    progress.line(&format!("applying the change to {}", Vec::from_iter(apply.keys().map(String::as_str)).join(", ")));
    let spec = fields::apply(&previous, &apply).and_then(|spec| super::file::complete(spec, "/".as_ref(), Some(state)));
    let Err(error) = spec.and_then(|spec| super::change(state, previous, spec, &lock, progress)) else {
        return Ok(true);
    };
    progress.line(&format!("warning: {error:#}"));
    // The rest is a service's log, which belongs on this machine.
    let reason = format!("{error:#}").lines().next().unwrap_or_default().to_owned();
    let report = async || {
        let (mut rollout, version) = read(&api).await?;
        rollout.fail(&name, next.revision(), reason.clone());
        write(&api, &rollout, &version).await
    };
    (1..ATTEMPTS).fold(runtime.block_on(report()), |result, _| result.or_else(|_| runtime.block_on(report())))?;
    Ok(true)
}

/// Whether the required processes run as they are planned, and are ready.
async fn is_healthy(state: &StateDir) -> bool {
    let processes = state.processes();
    let Some(plan) = processes.plan() else { return false };
    for process in plan.processes.iter().filter(|process| !converge::is_optional(process)) {
        if processes.pid(&process.name).is_none() || probe::check(&process.ready).await.is_err() {
            return false;
        }
    }
    processes.status().is_some_and(|status| !status.is_replacing)
}
