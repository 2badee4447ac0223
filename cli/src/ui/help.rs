//! Groups the commands in `trireme --help` by task, which clap cannot do.

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Run a cluster", &["up", "status", "actors", "list", "down", "delete", "image", "kubeconfig", "config"]),
    ("Find out what happened", &["why", "trace", "history", "audit", "console", "dump", "mcp"]),
    ("Test", &["test", "fork", "envtest", "backlog"]),
    ("Protect data", &["backup", "restore", "rotate-keys"]),
    ("Use several machines", &["token", "join", "leave", "remove", "recover"]),
    ("Install and deploy", &["completions", "plugins", "agent", "node", "pki"]),
];

pub(crate) fn group_commands(trireme: Command) -> Command {
    let header = *trireme.get_styles().get_header();
    let literal = *trireme.get_styles().get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for command in names.iter().filter_map(|name| trireme.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            template += &format!("  {literal}{:<11}{literal:#}  {about}\n", command.get_name());
        }
    }
    template +=
        &format!("\n{header}Options:{header:#}\n{{options}}\n\nRun `trireme help COMMAND` for a command's options.");
    trireme.help_template(template)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn each_visible_command_is_in_one_group() {
        let trireme = crate::command();
        let visible = trireme.get_subcommands().filter(|it| !it.is_hide_set()).map(clap::Command::get_name);
        let mut grouped = Vec::from_iter(super::GROUPS.iter().flat_map(|(_, names)| names.iter().copied()));
        grouped.sort_unstable();
        assert_eq!(grouped, Vec::from_iter(BTreeSet::from_iter(visible)));
    }
}
