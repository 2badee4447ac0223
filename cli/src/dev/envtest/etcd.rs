//! The process that envtest starts as `etcd`. It translates the flags of Go's syntax, and becomes the store.

use std::{
    env,
    ffi::OsString,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use trireme_machine::multicall;

use crate::ui::terminal;

pub(crate) fn main() -> ExitCode {
    let arguments = Vec::from_iter(env::args_os().skip(1));
    let (translated, notes) = translate(&arguments);
    if translated == arguments {
        return trireme_store::main();
    }
    notes.iter().for_each(|note| eprintln!("warning: {note}"));
    let exec = || Err(Command::new(multicall::current_binary()?).arg0("trireme-store").args(translated).exec().into());
    terminal::exit_code(exec())
}

/// Go reads `-flag` as `--flag`. Also drops the flags that only tune etcd's disk writes, and returns a note for each.
fn translate(arguments: &[OsString]) -> (Vec<OsString>, Vec<&'static str>) {
    let mut translated = Vec::new();
    let mut notes = Vec::new();
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        let flag = argument.to_str().filter(|text| text.starts_with('-')).map(|text| text.trim_start_matches('-'));
        match flag.map(|flag| (flag, flag.split('=').next().unwrap_or(flag))) {
            Some((flag, "wal-dir")) => {
                notes.push("--wal-dir has no effect: the log is in the data directory");
                if !flag.contains('=') {
                    arguments.next();
                }
            }
            Some((_, "unsafe-no-fsync")) => notes.push("--unsafe-no-fsync has no effect: every write is synced"),
            // `-v4` and `-h` are the store's own.
            Some((flag, name)) if name.len() > 2 => translated.push(format!("--{flag}").into()),
            _ => translated.push(argument.clone()),
        }
    }
    (translated, notes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_of_javas_envtest_is_translated() {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(OsString::from));
        let (translated, notes) = translate(&words("-data-dir a --wal-dir b -name=c --unsafe-no-fsync=true -v 4"));
        assert_eq!(translated, words("--data-dir a --name=c -v 4"));
        assert_eq!(notes.len(), 2);
    }
}
