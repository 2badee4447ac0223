//! `trireme mcp`: the Model Context Protocol on standard input and output.
//!
//! | module | concern |
//! |---|---|
//! | `server` | lists the tools, and runs one within its limits |
//! | `cluster` | connects as the caller, and hides the values of Secrets |
//! | `answer` | bounds an answer, and marks its text as data |
//! | `tools` | the tools that read |
//! | `trial` | the tool that tries a change on a fork |
//!
//! The caller's cluster receives only GET requests, and the reviews of the caller's permissions that a diagnosis needs.

mod answer;
mod cluster;
mod server;
mod tools;
mod trial;

use rmcp::ServiceExt as _;
use trireme_inspect::access::ConnectionFlags;

use crate::dev::control_plane::server::Signals;

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    access: ConnectionFlags,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    // Standard input carries the protocol, so a credential plugin must not read it.
    let input = std::fs::File::from(nix::unistd::dup(std::io::stdin())?);
    nix::fcntl::fcntl(&input, nix::fcntl::FcntlArg::F_SETFD(nix::fcntl::FdFlag::FD_CLOEXEC))?;
    nix::unistd::dup2_stdin(std::fs::File::open("/dev/null")?)?;
    // A fork's processes end with the thread that started them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = tokio::task::LocalSet::new().block_on(&runtime, async {
        let mut signals = Signals::new()?;
        let serve = async {
            let transport = (tokio::fs::File::from_std(input), tokio::io::stdout());
            server::Server::new(options.access.clone()).serve(transport).await?.waiting().await?;
            Ok(())
        };
        tokio::select! {
            result = serve => result,
            _ = signals.next() => Ok(()),
        }
    });
    // A thread may still be reading the input.
    runtime.shutdown_background();
    result
}
