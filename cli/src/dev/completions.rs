//! `trireme completions`: prints a shell completion script.

use crate::ui::terminal;

/// The command line.
#[derive(clap::Args)]
#[command(after_help = "Example: source <(trireme completions bash)")]
pub(crate) struct Options {
    /// Shell to generate the script for.
    shell: clap_complete::Shell,
}

/// Prints the script for `command`.
pub(crate) fn run(options: &Options, command: &clap::Command) -> anyhow::Result<()> {
    // The generators would also offer hidden subcommands, and panic on a closed pipe.
    let visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()).cloned();
    let mut command = clap::Command::new("trireme").version(env!("CARGO_PKG_VERSION")).subcommands(visible);
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut command, "trireme", &mut script);
    terminal::line(String::from_utf8(script)?.trim_end())
}
