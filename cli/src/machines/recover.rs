//! `trireme recover`: makes this machine the whole control plane, after most of the others were lost.

use std::net::Ipv4Addr;

use anyhow::Context as _;
use serde_json::json;
use trireme_lifecycle::{
    admin::AdminClient,
    membership::recover::{self, CONSEQUENCES, WriteSeed},
};
use trireme_machine::state::{STATE_DIR, StateDir};
use trireme_machinery::cidr::GATEWAY_LABEL;
use trireme_store::backup::Seed;

use crate::ui::{screen::Screen, state_dir::StateDirArg, terminal};

/// The command line.
#[derive(clap::Args)]
#[command(after_help = CONSEQUENCES)]
pub(crate) struct Options {
    /// State directory of this machine of the control plane.
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_hint = clap::ValueHint::DirPath)]
    state_dir: StateDirArg,
    /// This machine's address [default: the previous one if it still has that, else that of its default route].
    #[arg(long, value_name = "IP")]
    address: Option<Ipv4Addr>,
    /// Confirm that the other machines are lost for good.
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let directory = options.state_dir.exact()?;
    let no_member = || format!("{} is not part of a control plane with several machines", directory.display());
    let state = StateDir::existing(directory).with_context(no_member)?;
    let write_seed: WriteSeed = |snapshot, bump, directory| Ok(Seed::read(snapshot, bump)?.write(directory)?);
    let cluster = recover::run(&state, options.address, options.yes, write_seed, &Screen::spinner().progress())?;
    let name = cluster.node_name(1);
    // Joined nodes send the traffic for the first host's bridge there.
    if let Some(member) = cluster.member.filter(|member| !member.has_joined) {
        let labels = json!({"metadata": {"labels": {GATEWAY_LABEL: member.address.to_string()}}});
        let path = format!("/api/v1/nodes/{name}");
        trireme_machine::runtime()?.block_on(AdminClient::open(&state)?.merge(&path, &labels))?;
    }
    terminal::line(format_args!(
        "{name} is now the whole control plane. `trireme token create --control-plane` adds machines."
    ))
}
