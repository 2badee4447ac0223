//! `trireme recover`: makes this machine the whole control plane, after most of the others were lost.

use std::{
    fs,
    io::Seek as _,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use trireme_machine::state::{LocalCluster, STATE_DIR, StateDir, lock};
use trireme_store::backup::Seed;

use super::remove::forget;
use crate::{
    admin::AdminClient,
    backup::source::Source,
    membership::{registry, store::Store},
    restore, terminal, up,
};

/// The command line.
#[derive(clap::Args)]
#[command(
    after_help = "Writes that this machine's store member had not received are lost. Pods on the surviving nodes keep \
                        running. The other machines of the control plane must stay off until their state directories are \
                        deleted; then they can join again."
)]
pub(crate) struct Options {
    /// State directory of this machine of the control plane.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR)]
    state_dir: PathBuf,
    /// Confirm that the other machines are lost for good.
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let no_member = || format!("{} is not part of a control plane with several machines", options.state_dir.display());
    let state = StateDir::existing(&options.state_dir).with_context(no_member)?;
    let lock = lock::acquire(state.root())?;
    let cluster = state.cluster()?.with_context(no_member)?;
    let mut member = cluster.member.clone().with_context(no_member)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let members = runtime.block_on(async { Store::of_machine(&state, Ipv4Addr::LOCALHOST)?.members().await });
    // With one member, an earlier run was interrupted after it had replaced the store.
    let is_replaced = member.has_recovered && members.as_ref().is_ok_and(|members| members.len() == 1);
    if !is_replaced {
        ensure!(members.is_err(), "the store has a quorum; `trireme remove` takes a lost machine out");
        ensure!(
            options.yes,
            "this discards the other machines and may lose the latest writes; read --help, and add --yes"
        );
        (member.has_recovered, member.peers) = (true, Vec::new());
        let mut recovered = cluster.clone();
        recovered.member = Some(member.clone());
        let previous = replace_store(&state, &recovered)?;
        eprintln!("The previous data is in {}.", previous.display());
    }
    drop(lock);
    up::apply_stored(&state)?;
    runtime.block_on(async {
        let api = AdminClient::open(&state)?;
        for name in registry::list(&api).await?.keys().filter(|name| **name != member.name) {
            forget(&api, name, &cluster).await?;
        }
        anyhow::Ok(())
    })?;
    terminal::line(format_args!(
        "{} is now the whole control plane. `trireme token create --control-plane` adds machines.",
        member.name
    ))
}

/// Seeds a new store from the running member. Returns the directory that now has that member's data.
fn replace_store(state: &StateDir, cluster: &LocalCluster) -> anyhow::Result<PathBuf> {
    let (processes, now) = (state.processes(), Timestamp::now());
    let data = up::store_data_dir(state, &state.spec()?.unwrap_or_default(), "store-1");
    let [new, previous] =
        ["new".to_owned(), format!("before-{}", now.as_second())].map(|suffix| data.with_extension(suffix));
    let endpoint = format!("https://127.0.0.1:{}", state.port("store")?);
    let source = Source::connect(&[endpoint], &state.pki_dir(), true).context("start this machine first")?;
    let mut snapshot = tempfile::tempfile_in(data.parent().unwrap_or(Path::new(".")))?;
    source.download(&mut snapshot)?;
    snapshot.rewind()?;
    let _absent = fs::remove_dir_all(&new);
    Seed::read(&mut snapshot, restore::revision_bump(now, now))?.write(&new)?;

    for name in ["apiserver", "store-1"].map(str::to_owned) {
        processes.hold(&name)?;
        processes.stop(&[name])?;
    }
    let swapped = fs::rename(&data, &previous).and_then(|()| fs::rename(&new, &data));
    swapped
        .with_context(|| format!("failed to replace {}; `trireme up` starts the old store again", data.display()))?;
    // The members of the previous store must not take this one for theirs.
    up::renew_store_token(state, cluster)?;
    state.write_cluster(cluster).map(|()| previous)
}
