//! Expands a leading `~` in the path arguments of all commands.

use std::{any::TypeId, path::PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use trireme_machine::tilde::expand;

/// Makes every path argument of a command and its subcommands expand `~`.
pub(crate) fn expand_arguments(command: clap::Command) -> clap::Command {
    command.mut_subcommands(expand_arguments).mut_args(|argument| {
        match argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            true => argument.value_parser(PathBufValueParser::new().map(|path| expand(&path))),
            false => argument,
        }
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn options_and_positional_arguments_of_nested_commands_are_expanded() {
        let home = std::env::home_dir().unwrap();
        for (line, id) in [
            ("up --state-dir=~/x", "state_dir"),
            ("up --examples=~/x", "examples"),
            ("backup ~/x", "target"),
            ("restore f --pki-dir=p --data-dirs=~/x,~/y", "data_dirs"),
            ("image export ~/x", "directory"),
            ("why pod/a --kubeconfig=~/x", "kubeconfig"),
        ] {
            let command = expand_arguments(crate::Cli::command());
            let mut matches = &command.try_get_matches_from(format!("trireme {line}").split(' ')).unwrap();
            while let Some((_, subcommand)) = matches.subcommand() {
                matches = subcommand;
            }
            assert_eq!(matches.get_one::<PathBuf>(id), Some(&home.join("x")), "{line}");
        }
    }
}
