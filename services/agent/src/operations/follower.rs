//! Publishes this machine's changes to the specification, and applies those of the other machines.

use std::{sync::Arc, time::Duration};

use tokio::{sync::Notify, time::sleep};
use trireme_lifecycle::{
    Output, Progress,
    specification::{self, Round},
};
use trireme_machine::state::StateDir;

use super::Operations;
use crate::watch::Watch;

const RETRY_DELAY: Duration = Duration::from_secs(3);
/// In case a change went unnoticed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(120);
/// The files of the state directory on which a step depends.
const FILES: &[&str] = &["changes.json", "cluster.json", "servers.json"];

struct Log;

impl Output for Log {
    fn line(&self, text: &str) {
        tracing::info!("{}", text.trim());
    }

    fn warning(&self, text: &str) {
        tracing::warn!("{text}");
    }
}

/// Reverts an interrupted change. Then, if the specification `is_shared`, follows the cluster's until the agent restarts.
pub(super) async fn run(operations: Operations, is_shared: bool) {
    let revert = |state: &StateDir| specification::revert_interrupted(state, &Progress::new(Arc::new(Log)));
    let Some(reverted) = operations.spawn(tracing::Span::none(), revert) else { return };
    if let Err(error) = reverted.await {
        tracing::warn!("failed to revert an interrupted change: {error:#}");
    }
    if !is_shared {
        return;
    }
    let changed = Notify::new();
    let watch = async {
        loop {
            if let Err(error) = specification::watch(&operations.state, || changed.notify_one()).await {
                tracing::debug!("failed to watch the cluster's specification: {error:#}");
            }
            sleep(RETRY_DELAY).await;
        }
    };
    tokio::select! {
        () = watch => {}
        () = follow(&operations, &changed) => {}
    }
}

async fn follow(operations: &Operations, changed: &Notify) {
    let files = Watch::new(operations.state.root(), FILES);
    let mut delay = RETRY_DELAY;
    let mut last_error = None;
    loop {
        tokio::select! {
            () = sleep(delay) => {}
            () = changed.notified() => {}
            () = files.changed() => {}
        }
        // The step after a change ends this machine's turn, and must not wait for the agent's restart.
        let steps = operations.spawn(tracing::Span::none(), |state| {
            loop {
                match specification::follow(state, &Progress::new(Arc::new(Log))) {
                    Ok(Round::Stepped) => {}
                    result => return result,
                }
            }
        });
        let Some(steps) = steps else { return };
        let result = steps.await;
        delay = if matches!(result, Ok(Round::Idle)) { RESYNC_INTERVAL } else { RETRY_DELAY };
        let error = result.err().map(|error| format!("{error:#}"));
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!("failed to follow the cluster's specification: {error}");
        }
        last_error = error;
    }
}
