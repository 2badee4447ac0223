//! Lists a binary's flags, including hidden ones, for the test that released flags stay the same.

use clap::{Arg, ArgAction, Command};

/// In a debug build with `TRIREME_LIST_FLAGS` set, prints one line for each command and flag, and exits.
#[doc(hidden)]
#[allow(clippy::print_stdout, clippy::disallowed_methods, reason = "like `--help`, this runs before anything starts")]
pub fn list_flags_if_requested(command: impl FnOnce() -> Command) {
    if cfg!(debug_assertions) && std::env::var_os("TRIREME_LIST_FLAGS").is_some() {
        let mut command = command();
        command.build();
        println!("{}", describe(command.get_name(), &command).join("\n"));
        std::process::exit(0);
    }
}

fn describe(path: &str, command: &Command) -> Vec<String> {
    let required: Vec<_> = command.get_arguments().filter(|arg| arg.is_required_set()).map(name).collect();
    let aliases: String = command.get_all_aliases().map(|alias| format!(", alias {alias}")).collect();
    let mut lines = vec![format!("{path}: requires [{}]{aliases}", required.join(" "))];
    lines.extend(command.get_arguments().map(|arg| format!("{path} {}: {}", name(arg), properties(arg).join(", "))));
    for subcommand in command.get_subcommands().filter(|subcommand| subcommand.get_name() != "help") {
        lines.extend(describe(&format!("{path} {}", subcommand.get_name()), subcommand));
    }
    lines
}

fn name(arg: &Arg) -> String {
    match (arg.get_long(), arg.get_short()) {
        (Some(long), _) => format!("--{long}"),
        (None, Some(short)) => format!("-{short}"),
        (None, None) => format!("<{}>", arg.get_index().unwrap_or_default()),
    }
}

fn properties(arg: &Arg) -> Vec<String> {
    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    let mut properties = vec![format!("default [{}]", defaults.join(" "))];
    let values = arg.get_num_args().unwrap_or_default();
    let forms = [
        ("bare", values.min_values() == 0),
        ("value", values.takes_values()),
        ("repeated", matches!(arg.get_action(), ArgAction::Append | ArgAction::Count)),
        ("delimited", arg.get_value_delimiter().is_some()),
    ];
    properties.extend(forms.iter().filter(|(_, applies)| *applies).map(|(form, _)| (*form).to_owned()));
    properties.extend(arg.get_short().map(|short| format!("-{short}")));
    properties.extend(arg.get_all_aliases().into_iter().flatten().map(|alias| format!("--{alias}")));
    properties.extend(arg.get_env().map(|variable| format!("${}", variable.display())));
    properties.extend(arg.get_possible_values().iter().map(|value| format!("={}", value.get_name())));
    properties
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_hidden_flags_and_subcommands() {
        let output = Arg::new("o").long("output").short('o').value_parser(["text", "json"]).default_value("text");
        let why = Command::new("why").arg(Arg::new("object").required(true)).arg(output.hide(true));
        let mut command = Command::new("x").disable_help_flag(true).subcommand(why);
        command.build();
        let expected = [
            "x: requires []",
            "x why: requires [<1>]",
            "x why <1>: default [], value",
            "x why --output: default [text], value, -o, =text, =json",
        ];
        assert_eq!(describe("x", &command), expected);
    }
}
