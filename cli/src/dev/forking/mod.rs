//! Starts a throwaway control plane with the objects of another cluster.
//!
//! [`sources`] reads them, `stand_ins` fills the [`gaps`], `prepare` makes them safe to serve, and the API server loads
//! them from its `--fork-dir`.

pub(crate) mod gaps;
mod prepare;
pub(crate) mod sources;
mod stand_ins;

use std::{fs, path::Path};

use anyhow::Context as _;
use serde_json::Value;
use trireme_inspect::access::Api;
use trireme_testing::{FORK_FILE, Fork};

use self::gaps::Gaps;
use super::control_plane::{Components, server::Server};

/// Returns the server and its administrator's client. `dump` is the directory whose Pod logs it serves.
pub(crate) async fn start(
    mut fork: Fork,
    gaps: &Gaps,
    components: &Components,
    keeps_secret_values: impl Fn(&Value) -> bool,
    dump: Option<&Path>,
) -> anyhow::Result<(Server, Api)> {
    prepare::complete(&mut fork.objects);
    fork.objects.iter_mut().filter(|object| !keeps_secret_values(object)).for_each(prepare::drop_secret_values);
    fork.is_live = !components.is_empty();
    if fork.is_live {
        fork.frozen_at = None;
        stand_ins::add(&mut fork.objects, gaps, jiff::Timestamp::now());
        prepare::simulate(&mut fork.objects);
    }
    let mut server = Server::new()?;
    let mut flags =
        Vec::from_iter(prepare::service_ranges(&fork.objects).map(|it| format!("--service-cluster-ip-range={it}")));
    flags.push(write(&server, &fork, dump)?);
    drop(fork);
    let api = server.start(components, &flags).await?;
    Ok((server, api))
}

/// Writes what the API server loads, and returns the flag that names it.
fn write(server: &Server, fork: &Fork, dump: Option<&Path>) -> anyhow::Result<String> {
    let dir = server.path("fork");
    fs::create_dir(&dir)?;
    fs::write(dir.join(FORK_FILE), serde_json::to_vec(fork)?).context("cannot write the fork's objects")?;
    // The dump's own link could lead to any of this user's files.
    if let Some(logs) = dump.map(|dump| dump.join("pods")).filter(|logs| logs.is_dir() && !logs.is_symlink()) {
        std::os::unix::fs::symlink(std::path::absolute(logs)?, dir.join("pods"))?;
    }
    Ok(format!("--fork-dir={}", dir.display()))
}
