//! Keeps a shell command that redirects its output from losing its input. No I/O.
//!
//! containerd stops forwarding a command's input as soon as its standard output closes. For `sh -c 'cat >FILE'`, which is
//! how clients upload files, that is at once: the shell replaces itself with its last command. With a trap it does not.

const SHELLS: [&str; 4] = ["sh", "ash", "bash", "dash"];
/// It changes neither the exit status nor the line numbers.
const TRAP: &str = "trap : EXIT; ";

pub(super) fn keep_output_open(command: &mut [String]) {
    if let [binary, flags, script, ..] = command
        && binary.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name))
        && flags.strip_prefix('-').is_some_and(|flags| flags.contains('c') && !flags.contains(['-', 'o']))
        && script.contains('>')
    {
        script.insert_str(0, TRAP);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn adjusted(command: [&str; 3]) -> [String; 3] {
        let mut command = command.map(str::to_owned);
        keep_output_open(&mut command);
        command
    }

    #[test]
    fn a_redirecting_shell_outlives_its_last_command_and_keeps_its_exit_status() {
        let [shell, arguments @ ..] = adjusted(["/bin/bash", "-ec", "sh -c \"[ \\$PPID = $$ ] && exit 7\" '>'"]);
        assert_eq!(Command::new(shell).args(arguments).status().unwrap().code(), Some(7));
        for other in [["python", "-c", "1 > 0"], ["sh", "script", ">"], ["sh", "-c", "cat"], ["bash", "--rcfile", ">"]]
        {
            assert_eq!(adjusted(other), other);
        }
    }
}
