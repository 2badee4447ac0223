//! The names in `docker-compose.yml` that users' commands, override files and stored volumes depend on.

use serde_json::Value;
use trireme_machinery::codec::yaml;
use trireme_testkit::released;

const COMPOSE_FILE: &str = include_str!("../../../docker-compose.yml");

fn describe(text: &str) -> anyhow::Result<Vec<String>> {
    let file = yaml::parse(text.as_bytes())?.value;
    let entries = |section: &str| file[section].as_object().into_iter().flatten();
    let mut lines = vec![format!("project: {}", file["name"])];
    // Docker names a volume after its key, unless it has a `name`.
    lines.extend(entries("volumes").map(|(key, volume)| format!("volume {key}: name {}", volume["name"])));
    lines.extend(entries("networks").map(|(key, network)| format!("network {key}: name {}", network["name"])));
    let mut ports = 0;
    for (name, service) in entries("services") {
        let strings = |key: &str| service[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        lines.push(format!("service {name}: profiles [{}]", Vec::from_iter(strings("profiles")).join(" ")));
        lines.extend(strings("ports").map(|port| format!("service {name}: port {port}")));
        // Docker chooses a free host port where none is given, so such a port cannot be taken.
        ports += service["ports"].as_array().map_or(0, Vec::len);
        ports -= strings("ports").filter(|port| port.starts_with("127.0.0.1:${") && port.contains(":-}:")).count();
    }
    // Binding one more host port is a break too, because it may be taken.
    lines.push(format!("published ports: {ports}"));
    let code = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    for (variable, _) in code.flat_map(|line| line.split("${").skip(1)).filter_map(|rest| rest.split_once('}')) {
        let (name, default) = variable.split_once(":-").unwrap_or((variable, ""));
        lines.push(format!("variable {name}: default [{default}]"));
    }
    Ok(lines)
}

#[test]
fn released_compose_names_are_kept() -> anyhow::Result<()> {
    released::check("compose", &describe(COMPOSE_FILE)?)
}

#[test]
fn a_changed_service_volume_port_or_variable_is_a_break() -> anyhow::Result<()> {
    let before = describe(COMPOSE_FILE)?;
    for (old, new, expected) in [
        ("\n  balancer:", "\n  gateway:", "service balancer is gone"),
        ("\n  traces:", "\n  spans:", "volume traces is gone"),
        (":-6443}:6443", ":-6443}:443", "service balancer: "),
        ("ports:\n", "ports:\n      - \"1:1\"\n", "published ports: "),
        ("TRIREME_MTU", "MTU", "variable TRIREME_MTU is gone"),
        ("TRIREME_MTU:-1500", "TRIREME_MTU:-1400", "variable TRIREME_MTU: "),
    ] {
        let found = crate::breaks(&before, &describe(&COMPOSE_FILE.replace(old, new))?);
        assert!(matches!(&found[..], [only] if only.starts_with(expected)), "{old}: {found:?}");
    }
    Ok(())
}
