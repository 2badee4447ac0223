//! Translates the mounts of CDI specs for a node whose standard paths are elsewhere (`--host-path`).
//!
//! A driver names its files as it sees them, such as below `/var/lib/kubelet`, but the runtime resolves them on the host.

use crate::error::{Error, Result};
use crate::host_paths::HostPaths;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use trireme_machinery::codec;

/// Where drivers write the specs that they generate.
pub(super) const SPEC_DIR: &str = "/run/cdi";

/// Rewrites the specs that define one of these devices, if they mount a moved path. Blocks.
pub(super) fn translate_mounts(directory: &Path, ids: &BTreeSet<String>, paths: &HostPaths) -> Result<()> {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    for file in files.filter(|file| file.extension().is_some_and(|it| it == "json" || it == "yaml")) {
        // The runtime reports a spec that is missing or invalid.
        let Some(parsed) = std::fs::read(&file).ok().and_then(|text| codec::yaml::parse(&text).ok()) else { continue };
        let mut spec = parsed.value;
        let kind = spec["kind"].as_str().unwrap_or_default();
        let mut names = spec["devices"].as_array().into_iter().flatten().filter_map(|device| device["name"].as_str());
        if names.any(|name| ids.contains(&format!("{kind}={name}"))) && translate(&mut spec, paths) {
            let mut temporary =
                tempfile::NamedTempFile::new_in(directory).map_err(|error| Error::io("write", &file, error))?;
            let written = temporary.write_all(spec.to_string().as_bytes());
            written.and_then(|()| Ok(temporary.persist(&file)?)).map_err(|error| Error::io("write", &file, error))?;
        }
    }
    Ok(())
}

/// Translates the edits of a spec and of its devices. Returns whether anything changed.
fn translate(spec: &mut Value, paths: &HostPaths) -> bool {
    let mut is_changed = false;
    for mount in spec.pointer_mut("/containerEdits/mounts").and_then(Value::as_array_mut).into_iter().flatten() {
        let Some(Value::String(path)) = mount.get_mut("hostPath") else { continue };
        let actual = paths.actual(path.as_ref());
        if actual != Path::new(path.as_str()) {
            (*path, is_changed) = (actual.to_string_lossy().into_owned(), true);
        }
    }
    for device in spec.get_mut("devices").and_then(Value::as_array_mut).into_iter().flatten() {
        is_changed |= translate(device, paths);
    }
    is_changed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_moved_paths_of_the_prepared_devices_are_translated() {
        let directory = tempfile::tempdir().unwrap();
        let spec = |name: &str| {
            let mounts = "[{hostPath: /var/lib/kubelet/x, containerPath: /var/lib/kubelet/y}, {hostPath: /usr/lib/z}]";
            format!("kind: example.com/gpu\ndevices: [{{name: {name}, containerEdits: {{mounts: {mounts}}}}}]\n")
        };
        let file = |name: &str| directory.path().join(format!("{name}.yaml"));
        ["a", "b"].into_iter().for_each(|name| std::fs::write(file(name), spec(name)).unwrap());
        let paths = HostPaths::new(vec!["/var/lib/kubelet=/n".parse().unwrap()]);
        translate_mounts(directory.path(), &["example.com/gpu=a".into()].into(), &paths).unwrap();
        let parse = |text: String| codec::yaml::parse(text.as_bytes()).unwrap().value;
        let read = |name| std::fs::read_to_string(file(name)).unwrap();
        assert_eq!(parse(read("a")), parse(spec("a").replace("/var/lib/kubelet/x", "/n/x")));
        assert_eq!(read("b"), spec("b"));
    }
}
