//! The specification and the agent's files of release 0.1.2 are read without losing a value.

use std::{fs, path::PathBuf};

use serde_json::{Value, json, to_value};
use trireme_cluster::Spec;
use trireme_machine::process::Processes;

fn fixture(name: &str) -> PathBuf {
    crate::repository().join("tests/fixtures/agent-b28896e").join(name)
}

fn read(name: &str) -> anyhow::Result<Value> {
    Ok(serde_json::from_slice(&fs::read(fixture(name))?)?)
}

/// The paths of the released values that differ now. An object may have gained keys.
fn lost(path: &str, released: &Value, current: &Value) -> Vec<String> {
    match (released, current) {
        (Value::Object(fields), Value::Object(_)) => {
            fields.iter().flat_map(|(key, value)| lost(&format!("{path}.{key}"), value, &current[key])).collect()
        }
        (Value::Array(items), Value::Array(now)) if items.len() == now.len() => {
            items.iter().zip(now).flat_map(|(item, now)| lost(&format!("{path}[]"), item, now)).collect()
        }
        _ => Vec::from_iter((released != current).then(|| path.to_owned())),
    }
}

#[test]
fn the_specification_keeps_its_values() -> anyhow::Result<()> {
    let spec = Spec::parse(&fs::read_to_string(fixture("cluster.json"))?)?;
    assert_eq!(lost("", &read("cluster.json")?, &to_value(spec)?), [""; 0]);
    Ok(())
}

/// A new agent takes over the processes of the old one from these files.
#[test]
fn the_agents_files_keep_their_values() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let processes = Processes::new(root.path());
    let mut submission = read("agent.plan")?;
    // A plan from before a reboot is ignored.
    submission["boot"] = json!(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim());
    fs::create_dir(processes.directory())?;
    fs::write(processes.directory().join("agent.plan"), submission.to_string())?;
    fs::copy(fixture("servers.json"), root.path().join("servers.json"))?;

    assert_eq!(lost("", &submission["plan"], &to_value(processes.plan())?), [""; 0]);
    assert_eq!(lost("", &read("servers.json")?, &to_value(processes.known_servers())?), [""; 0]);
    Ok(())
}

#[test]
fn a_dropped_or_changed_value_is_found() {
    let released = json!({"a": [{"b": 1, "c": 2}], "d": [1]});
    assert_eq!(lost("", &released, &json!({"a": [{"b": 1, "new": 2}], "d": []})), [".a[].c", ".d"]);
}
