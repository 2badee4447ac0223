//! Produces rustdoc's JSON for each library. It reuses clippy's artifacts, which `cargo doc` would compile again.

use std::{collections::HashMap, fs, path::Path};

use anyhow::Context as _;
use serde_json::Value;

use super::exports::{list, text};
use crate::{
    paths,
    run::{cargo, command, output, run},
};

/// Documents every library of the workspace that exists under `source`.
pub(super) fn document(source: &Path) -> anyhow::Result<Vec<Value>> {
    let messages = output(cargo().args(["clippy", "--workspace", "--all-targets", "--message-format=json"]))?;
    let messages = messages.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let libraries = libraries(&messages);
    let metadata = output(cargo().args(["metadata", "--format-version=1", "--filter-platform=host-tuple"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let directory = tempfile::tempdir()?;
    let mut crates = Vec::new();
    for package in list(&metadata["packages"]).filter(|package| package["source"].is_null()) {
        let Some(target) = list(&package["targets"]).find(|target| target["kind"][0] == "lib") else { continue };
        let relocate = |path: &Value| anyhow::Ok(source.join(Path::new(text(path)).strip_prefix(paths::root())?));
        let (name, root) = (text(&target["name"]), relocate(&target["src_path"])?);
        if target["doc"] == false || !root.exists() {
            continue;
        }
        let mut rustdoc = command("rustdoc");
        rustdoc.arg(root).args(["--crate-name", name, "--crate-type=lib", "--edition", text(&package["edition"])]);
        rustdoc.args(["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"]);
        rustdoc.arg("-o").arg(directory.path());
        // Cargo gives each library a directory of its own, and rustdoc must also find the indirect dependencies.
        let directories = libraries.values().filter_map(|file| Path::new(file).parent());
        rustdoc.args(directories.map(|directory| format!("-Ldependency={}", directory.display())));
        // JSON output is unstable. Only rustdoc sees this variable, so cargo's fingerprints stay valid.
        rustdoc.env("RUSTC_BOOTSTRAP", "1").env("CARGO_PKG_VERSION", text(&package["version"]));
        rustdoc.env("CARGO_PKG_NAME", text(&package["name"]));
        rustdoc.envs(relocate(&package["manifest_path"])?.parent().map(|path| ("CARGO_MANIFEST_DIR", path)));
        let scripts = messages.iter().filter(|message| message["package_id"] == package["id"]);
        let variables = scripts.clone().flat_map(|message| list(&message["env"]));
        rustdoc.envs(variables.map(|pair| (text(&pair[0]), text(&pair[1]))));
        rustdoc.envs(scripts.filter_map(|message| Some(("OUT_DIR", message["out_dir"].as_str()?))));
        let nodes = list(&metadata["resolve"]["nodes"]).filter(|node| node["id"] == package["id"]);
        for dependency in nodes.flat_map(|node| list(&node["deps"])) {
            if let Some(file) = libraries.get(text(&dependency["pkg"])) {
                rustdoc.arg(format!("--extern={}={file}", text(&dependency["name"])));
            }
        }
        run(&mut rustdoc)?;
        let json = fs::read(directory.path().join(format!("{name}.json")))?;
        crates.push(serde_json::from_slice(&json).with_context(|| format!("rustdoc's output for {name}"))?);
    }
    Ok(crates)
}

/// The file to link against, by package. A library that has an rlib too was compiled for a build script or a macro.
fn libraries(messages: &[Value]) -> HashMap<&str, &str> {
    let is_library = |message: &&Value| {
        let is_linkable =
            list(&message["target"]["kind"]).map(text).any(|kind| kind.ends_with("lib") || kind == "proc-macro");
        is_linkable && message["profile"]["test"] == false && list(&message["filenames"]).count() == 1
    };
    let libraries = messages.iter().filter(is_library);
    libraries.map(|message| (text(&message["package_id"]), text(&message["filenames"][0]))).collect()
}
