//! How all commands read their paths and durations.

use std::{any::TypeId, path::PathBuf, time::Duration};

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use jiff::{Span, SpanRelativeTo};
use trireme_machine::tilde::expand;

/// A duration as Go writes it, or with the further units that `--since` takes, such as `1d`, `1w` or `30min`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let with_days = || {
        let span = text.to_lowercase().parse::<Span>().ok().filter(|_| !text.contains(':'))?;
        span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
    };
    trireme_service::args::parse_duration(text).or_else(|error| with_days().ok_or(error))
}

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
    use crate::ui::state_dir::StateDirArg;

    #[test]
    fn durations_may_have_days_and_weeks() {
        for (text, seconds) in [("1h30m", 5400), ("30min", 1800), ("1d", 86_400), ("1w", 604_800)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)));
        }
        for invalid in ["-1d", "1month", "12:30", "1"] {
            parse_duration(invalid).unwrap_err();
        }
    }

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
            let path = match id {
                "state_dir" => matches.get_one::<StateDirArg>(id).map(StateDirArg::path),
                _ => matches.get_one::<PathBuf>(id).map(PathBuf::as_path),
            };
            assert_eq!(path, Some(&*home.join("x")), "{line}");
        }
    }
}
