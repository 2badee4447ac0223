//! The annotation that scripts the results of commands. No I/O.

use serde::Deserialize;
use trireme_machinery::codec::yaml;
use trireme_testing::simulation::EXEC_ANNOTATION;

/// One entry of the annotation's list. An empty condition always holds.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Entry {
    /// The start of the Pod's name.
    pod: String,
    container: String,
    /// A part of the command line.
    command: String,
    pub(super) stdout: String,
    pub(super) stderr: String,
    pub(super) exit_code: u8,
}

/// The first entry that matches.
pub(super) fn find(scripts: &[String], pod: &str, container: &str, command: &str) -> Result<Entry, String> {
    let parse = |script: &String| {
        let value = yaml::parse(script.as_bytes()).map_err(|error| error.to_string())?.value;
        Vec::<Entry>::deserialize(value).map_err(|error| error.to_string())
    };
    let entries = scripts.iter().map(parse).collect::<Result<Vec<_>, _>>();
    let entries = entries.map_err(|error| format!("the annotation {EXEC_ANNOTATION} is invalid: {error}"))?;
    let matches = |entry: &Entry| {
        pod.starts_with(&entry.pod) && ["", container].contains(&&*entry.container) && command.contains(&entry.command)
    };
    entries.into_iter().flatten().find(matches).ok_or_else(|| {
        format!(
            "no container runs on a simulated node, and the annotation {EXEC_ANNOTATION} has no entry for {command:?}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_entry_wins_and_a_misspelled_field_is_named() {
        let scripts =
            ["[{pod: db-0, command: role, stdout: primary}]", "[{container: main, exitCode: 3}]"].map(String::from);
        assert_eq!(find(&scripts, "db-0", "main", "sh -c role").unwrap().stdout, "primary");
        assert_eq!(find(&scripts, "db-1", "main", "sh -c role").unwrap().exit_code, 3);
        assert!(find(&scripts, "db-1", "other", "ls").unwrap_err().contains("no entry for \"ls\""));
        assert!(find(&["[{out: a}]".to_owned()], "a", "a", "a").unwrap_err().contains("unknown field `out`"));
    }
}
