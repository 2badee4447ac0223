//! Handles the upstream flags and feature gates that a component does not implement.
//!
//! A flag that only tunes speed or logging causes a warning. One that would change behavior is accepted only with the
//! value that matches Trireme's behavior. Every other flag is rejected by name.

pub mod gates;
mod tables;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command, Parser};
use trireme_machinery::go::quote;
use trireme_service::args::{parse_duration, with_config};

use tables::Rule;

const FEATURE_GATES: &str = "feature-gates";
/// What upstream shows instead of a secret.
const HIDDEN_VALUE: &str = "CLASSIFIED";

/// A service that replaces an upstream component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Component {
    /// Replaces etcd.
    Store,
    /// Replaces kube-apiserver.
    ApiServer,
    /// Replaces kube-controller-manager.
    Controllers,
    /// Replaces kube-scheduler.
    Scheduler,
    /// Replaces the kubelet.
    Kubelet,
    /// Replaces kube-proxy.
    Proxy,
}

/// Like [`trireme_service::parse`], but also handles the component's upstream flags. They are validated before `--help`
/// takes effect, so appending that flag checks a command line.
///
/// # Errors
/// The configuration file cannot be read or is not a mapping of flags.
pub fn parse<A: Parser>(component: Component) -> Result<A, trireme_service::Error> {
    parse_with_values(component).map(|(parsed, _)| parsed)
}

/// Like [`parse`], but also returns the text of each of the service's own flags, for display. Credentials are hidden.
///
/// # Errors
/// The configuration file cannot be read or is not a mapping of flags.
#[allow(clippy::print_stderr, reason = "logging is not set up yet")]
pub fn parse_with_values<A: Parser>(
    component: Component,
) -> Result<(A, BTreeMap<String, String>), trireme_service::Error> {
    let mut command = with_feature_gates(A::command()).args_override_self(true);
    trireme_service::list_flags_if_requested(|| command.clone());
    let Translated { arguments, warnings } =
        translate(component, &command, with_config(std::env::args_os().collect())?)
            .unwrap_or_else(|reason| command.error(ErrorKind::InvalidValue, reason).exit());
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let matches = command.try_get_matches_from_mut(arguments);
    let mut matches = matches.unwrap_or_else(|error| explain_unknown_flag(error, &mut command).exit());

    let values = displayed_values(&command, &matches);
    let parsed = A::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.format(&mut command).exit());
    Ok((parsed, values))
}

/// The values of the flags, including their defaults.
fn displayed_values(command: &Command, matches: &ArgMatches) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    for argument in command.get_arguments() {
        let Some(name) = argument.get_long() else { continue };
        if matches!(argument.get_action(), ArgAction::Help | ArgAction::Version) {
            continue;
        }

        let given = matches.get_raw(argument.get_id().as_str()).into_iter().flatten();
        let value = Vec::from_iter(given.map(|value| value.to_string_lossy())).join(",");
        // Flags take secrets only as files, but a URL can have one before its host or in its query.
        let may_be_secret = value.contains(['@', '?']);
        values.insert(name.to_owned(), if may_be_secret { HIDDEN_VALUE.to_owned() } else { value });
    }
    values
}

/// Like Go's `strconv.ParseBool`.
///
/// # Errors
/// The text is not a boolean. The message is Go's.
pub fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(format!("strconv.ParseBool: parsing {}: invalid syntax", quote(text))),
    }
}

fn has_flag(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_long() == Some(name))
}

fn with_feature_gates(command: Command) -> Command {
    if has_flag(&command, FEATURE_GATES) {
        return command;
    }
    let flag = Arg::new(FEATURE_GATES).long(FEATURE_GATES).value_name("NAME=BOOL,…").action(ArgAction::Append);
    command.arg(flag.help("Feature gates. An unsupported value is rejected"))
}

fn explain_unknown_flag(error: clap::Error, command: &mut Command) -> clap::Error {
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    if error.kind() != ErrorKind::UnknownArgument || !flag.starts_with("--") {
        return error;
    }
    let similar = error.get(ContextKind::SuggestedArg);
    let tip = similar.map(|similar| format!("\n\n  tip: a similar argument exists: '{similar}'")).unwrap_or_default();
    command.error(error.kind(), format!("unexpected argument '{flag}' found: it is not supported by Trireme{tip}"))
}

#[derive(Debug, Default)]
struct Translated {
    /// The command line for the service's own parser.
    arguments: Vec<OsString>,
    warnings: Vec<String>,
}

/// Validates the flags that the component's table lists, and removes those that `command` lacks.
fn translate(component: Component, command: &Command, words: Vec<OsString>) -> Result<Translated, String> {
    let mut translated = Translated::default();
    let mut last_values = BTreeMap::new();
    let mut gate_lists = Vec::new();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let text = word.to_str().and_then(|text| text.strip_prefix("--")).unwrap_or_default();
        let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        // Upstream reads underscores as hyphens.
        let name = name.replace('_', "-");
        let Some(flag) = tables::flags(component).find(|flag| flag.name == name) else {
            translated.arguments.push(word);
            continue;
        };
        let value = match value {
            _ if flag.is_boolean => {
                value.map_or(Ok(true), parse_bool).map_err(|reason| format!("--{name}: {reason}"))?.to_string()
            }
            Some(value) => value.to_owned(),
            None => {
                let next = words.next().and_then(|next| next.into_string().ok());
                next.filter(|next| !next.starts_with("--")).ok_or_else(|| format!("--{name} needs a value"))?
            }
        };
        let own_name = if let Rule::Renamed(own_name) = flag.rule { own_name } else { flag.name };
        if has_flag(command, own_name) {
            translated.arguments.push(format!("--{own_name}={value}").into());
        }
        match flag.rule {
            Rule::Gates => gate_lists.push(value),
            _ => _ = last_values.insert(name, (flag, value)),
        }
    }
    for (name, (flag, value)) in last_values {
        match flag.rule {
            _ if flag.actual.is_some_and(|actual| is_same_value(actual, &value)) => {}
            Rule::Ignored(reason) => translated.warnings.push(format!("--{name} has no effect: {reason}")),
            Rule::Fixed => {
                let actual = flag.actual.filter(|actual| !actual.is_empty());
                let remedy = actual.map_or("remove the flag".to_owned(), |actual| format!("only {actual} is accepted"));
                return Err(format!("--{name}={value} is not supported by Trireme; {remedy}"));
            }
            Rule::Renamed(_) | Rule::Gates => {}
        }
    }
    translated.warnings.extend(gates::validate(component, &gate_lists)?);
    Ok(translated)
}

fn is_same_value(left: &str, right: &str) -> bool {
    left == right || parse_duration(left).is_ok_and(|left| parse_duration(right) == Ok(left))
}
