//! The process that envtest starts as `etcd`. It translates the flags of Go's syntax, and becomes the store.

use std::{env, ffi::OsString, os::unix::process::CommandExt as _, process::ExitCode};

use trireme_machine::{binaries, multicall};

use crate::ui::terminal;

pub(crate) fn main() -> ExitCode {
    let arguments = Vec::from_iter(env::args_os().skip(1));
    let translated = Vec::from_iter(arguments.iter().map(translate));
    if translated == arguments {
        return trireme_store::main();
    }
    let exec = || {
        Err(binaries::plain_command(multicall::current_binary()?).arg0("trireme-store").args(translated).exec().into())
    };
    terminal::exit_code(exec())
}

/// Go reads `-flag` as `--flag`.
fn translate(argument: &OsString) -> OsString {
    let flag = argument.to_str().filter(|text| text.starts_with('-')).map(|text| text.trim_start_matches('-'));
    // `-v4` and `-h` are the store's own.
    let long = flag.filter(|flag| flag.find('=').unwrap_or(flag.len()) > 2);
    long.map_or_else(|| argument.clone(), |flag| format!("--{flag}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_of_javas_envtest_is_translated() {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(OsString::from));
        let translated = Vec::from_iter(words("-data-dir a --wal-dir b -name=c -v 4").iter().map(translate));
        assert_eq!(translated, words("--data-dir a --wal-dir b --name=c -v 4"));
    }
}
