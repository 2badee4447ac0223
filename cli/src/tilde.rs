//! Expands a leading `~` in paths, which shells leave alone in `--flag=~/x` and in quotes.

use std::{
    any::TypeId,
    path::{Path, PathBuf},
};

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use nix::unistd::User;
use trireme_cluster::Setting;

/// Makes every path argument of a command and its subcommands expand `~`.
pub(crate) fn expand_arguments(command: clap::Command) -> clap::Command {
    command.mut_subcommands(expand_arguments).mut_args(|argument| {
        match argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            true => argument.value_parser(PathBufValueParser::new().map(|path| expand(&path))),
            false => argument,
        }
    })
}

/// Parses a value of `--set`, which may be a path.
pub(crate) fn parse_setting(text: &str) -> Result<Setting, String> {
    text.parse().map(expand_setting)
}

pub(crate) fn expand_setting(mut setting: Setting) -> Setting {
    if setting.value.starts_with("~/") {
        setting.value = expand(setting.value.as_ref()).display().to_string();
    }
    setting
}

/// Replaces `~` and `~USER` with the home directory. A path that exists as it is written stays, because earlier versions
/// created clusters and backups there.
pub(crate) fn expand(path: &Path) -> PathBuf {
    let expanded = || {
        let mut components = path.components();
        let home = match components.next()?.as_os_str().to_str()?.strip_prefix('~')? {
            "" => std::env::home_dir()?,
            user => User::from_name(user).ok()??.dir,
        };
        // A trailing slash is significant for the target of a backup.
        let has_slash = path.as_os_str().as_encoded_bytes().ends_with(b"/");
        let expanded = home.join(components.as_path());
        Some(if has_slash { expanded.join("") } else { expanded })
    };
    expanded().filter(|_| !path.exists()).unwrap_or_else(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn only_a_leading_tilde_of_a_known_user_is_expanded() {
        let (home, root) = (std::env::home_dir().unwrap(), User::from_name("root").unwrap().unwrap().dir);
        assert_eq!(expand("~".as_ref()), home);
        assert_eq!(expand("~/a/b/".as_ref()).as_os_str(), home.join("a/b/").as_os_str());
        assert_eq!(expand("~root/a".as_ref()), root.join("a"));
        for literal in ["./~/a", "a/~", "~no-such-user/a", "-"] {
            assert_eq!(expand(literal.as_ref()), Path::new(literal));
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
            assert_eq!(matches.get_one::<PathBuf>(id), Some(&home.join("x")), "{line}");
        }
    }
}
