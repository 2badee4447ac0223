//! Settings of a Pod that the API server accepts, but that do not do what they seem to.

use serde_json::Value;
use trireme_machinery::{resources, tree::items};

use crate::model::text::between;
use crate::model::{Component, Facts, Finding, Object, Reason};

const SHELLS: [&str; 5] = ["sh", "bash", "ash", "dash", "zsh"];
const SHELL_OPERATORS: [&str; 8] = ["|", "||", "&&", "&", ";", ">", ">>", "2>&1"];
const COMMAND_FIELDS: [&str; 5] =
    ["lifecycle/postStart", "lifecycle/preStop", "startupProbe", "livenessProbe", "readinessProbe"];
/// No container starts with less.
const MIN_MEMORY_BYTES: i64 = 2 << 20;

/// The field of a container, what is wrong with it, and the remedy.
type Mistake = (String, String, String);

pub(crate) fn diagnose(facts: &Facts, pod: &Object) -> Vec<Finding> {
    let of_container = |container: &Value| {
        // A program may itself split or expand its arguments, so they are suspect only if it fails.
        let status = pod.container_statuses().find(|status| status["name"] == container["name"]);
        let works =
            status.is_some_and(|status| status["ready"] == true && status["restartCount"] == 0) || status.is_none();
        let commands = commands(container).into_iter().filter(|(field, _)| field != "command" || !works);
        let mistakes = [
            ("NoShell", commands.into_iter().find_map(|(field, words)| without_shell(container, &field, &words))),
            ("OptionWithValue", option_with_value(container).filter(|_| !works)),
            ("UndefinedVariable", undefined_variable(container)),
            ("MemoryUnit", memory_unit(container)),
            ("MountIsDirectory", items(&container["volumeMounts"]).find_map(|it| directory_mount(facts, pod, it))),
        ];
        let describe = |(reason, mistake): (&str, Option<Mistake>)| {
            let (field, problem, remedy) = mistake?;
            let field = format!("spec.containers[{}].{field}", container["name"].as_str()?);
            let finding = Finding::new(Component::Client, reason, format!("{field} of {pod} {problem}."));
            Some(finding.field(pod, &field, problem).suspecting(&[&field]).next(remedy))
        };
        Vec::from_iter(mistakes.into_iter().filter_map(describe))
    };
    pod.containers().flat_map(of_container).collect()
}

/// Too little memory fails in many ways that look like the runtime's fault.
pub(super) fn explain(facts: &Facts, pod: &Object, fault: Finding) -> Finding {
    let may_lack_memory =
        matches!(fault.component, Component::Runtime | Component::Client) || fault.reason == Reason::OOMKilled;
    match may_lack_memory.then(|| diagnose(facts, pod)).into_iter().flatten().find(|it| it.reason == Reason::MemoryUnit)
    {
        Some(mistake) => mistake.since(fault.since).with_evidence_of(fault),
        None => fault,
    }
}

/// Without a `command`, the image's entry point may be a shell, so its arguments are not checked.
fn commands(container: &Value) -> Vec<(String, Vec<&str>)> {
    let words = |list| items(list).filter_map(Value::as_str);
    let main = container["command"].is_array().then(|| words(&container["command"]).chain(words(&container["args"])));
    let handlers = COMMAND_FIELDS.iter().filter_map(|field| {
        let command = container.pointer(&format!("/{field}/exec/command"))?;
        Some((field.replace('/', "."), words(command).collect()))
    });
    main.map(|words| ("command".to_owned(), words.collect())).into_iter().chain(handlers).collect()
}

fn without_shell(container: &Value, field: &str, words: &[&str]) -> Option<Mistake> {
    let is_shell = |word: &&str| word.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name));
    let is_variable = |rest: &str| rest.starts_with(|c: char| c.is_ascii_uppercase() || c == '{');
    // The kubelet expands `$(NAME)` in a command, only from literal values in a probe, and never in a hook.
    let is_literal = |name: &str| items(&container["env"]).any(|it| it["name"] == name && it["value"].is_string());
    let stays = |name: &str| field.starts_with("lifecycle") || field.ends_with("Probe") && !is_literal(name);
    let is_unexpanded = |word: &str| {
        word.split('$')
            .skip(1)
            .any(|rest| is_variable(rest) || rest.starts_with('(') && between(rest, "(", ")").is_some_and(stays))
    };
    let (problem, remedy) = match words {
        [shell, "-c", script, _, ..] if is_shell(shell) && !script.contains('$') => (
            "has words after the script of sh -c, which ignores them".to_owned(),
            "put the whole command line in one string",
        ),
        _ if words.iter().any(is_shell) => return None,
        _ => {
            let word = words.iter().find(|word| SHELL_OPERATORS.contains(word) || is_unexpanded(word))?;
            // The rest of the word may be a password.
            let part = if word.contains('$') { "a variable with $" } else { word };
            (format!("runs without a shell, so {part} is passed as it is"), "run it as [sh, -c, \"COMMAND LINE\"]")
        }
    };
    Some((field.to_owned(), problem, remedy.to_owned()))
}

fn option_with_value(container: &Value) -> Option<Mistake> {
    let is_option =
        |name: &str| name.starts_with('-') && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    let mut words =
        ["command", "args"].into_iter().flat_map(|field| items(&container[field]).map(move |word| (field, word)));
    words.find_map(|(field, word)| {
        let (option, _) = word.as_str()?.split_once(' ').filter(|(option, _)| is_option(option))?;
        let problem = format!("has the option {option} and its value in one item, and nothing splits it");
        Some((field.to_owned(), problem, format!("write two items, or {option}=VALUE")))
    })
}

/// `$(NAME)` in a variable is expanded only from the variables before it.
fn undefined_variable(container: &Value) -> Option<Mistake> {
    let variables = Vec::from_iter(items(&container["env"]));
    variables.iter().enumerate().find_map(|(at, variable)| {
        let value = variable["value"].as_str().filter(|value| !value.contains("$$("))?;
        let used = between(value, "$(", ")").filter(|name| !name.contains(' ') && !name.contains("_SERVICE_"))?;
        let problem = match variables.iter().position(|other| other["name"] == used) {
            Some(position) if position > at => "is defined only after it",
            None if container["envFrom"].is_null() => "is not in env; the image's variables do not count",
            _ => return None,
        };
        let field = format!("env[{}]", variable["name"].as_str()?);
        Some((field, format!("keeps $({used}) as text, because {used} {problem}"), format!("define {used} before it")))
    })
}

fn memory_unit(container: &Value) -> Option<Mistake> {
    let limit = resources::parse(&container["resources"]["limits"]["memory"])?;
    (1..MIN_MEMORY_BYTES).contains(&limit.value()).then(|| {
        let problem =
            format!("is {limit}, too little for any container: m means thousandths of a byte, and no suffix bytes");
        ("resources.limits.memory".to_owned(), problem, "write the limit in Mi or Gi".to_owned())
    })
}

/// A mount that is meant to be a file of a ConfigMap or Secret.
fn directory_mount(facts: &Facts, pod: &Object, mount: &Value) -> Option<Mistake> {
    let volume = pod.list("/spec/volumes").iter().find(|volume| volume["name"] == mount["name"])?;
    let (kind, source, name) = match &volume["configMap"] {
        Value::Null => ("Secret", &volume["secret"], volume["secret"]["secretName"].as_str()?),
        source => ("ConfigMap", source, source["name"].as_str()?),
    };
    let object = facts.look_up(kind, pod.namespace(), name).found()?;
    let files = match source["items"].as_array() {
        Some(entries) => entries.iter().filter_map(|entry| entry["path"].as_str()).collect(),
        None => object.data_keys(),
    };
    let path = mount["mountPath"].as_str()?;
    let (problem, remedy) = match mount["subPath"].as_str().filter(|file| !file.is_empty()) {
        Some(file) if !files.is_empty() && !files.iter().any(|it| std::path::Path::new(it).starts_with(file)) => (
            format!("is an empty directory: its subPath is {file}, but {object} provides {}", files.join(", ")),
            "set subPath to one of those".to_owned(),
        ),
        Some(_) => return None,
        None => {
            let file = files.iter().find(|file| path.rsplit('/').next() == Some(file) && file.contains('.'))?;
            (format!("is a directory that holds the file {file}, not that file"), format!("add subPath: {file}"))
        }
    };
    Some((format!("volumeMounts[{path}]"), problem, remedy))
}
