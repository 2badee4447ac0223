//! Extracts type and field descriptions from the k8s-openapi crate's sources for `kubectl explain` and Tables, so that
//! they need not be copied into this repository. The output is a sorted text file that is embedded in the binary and
//! searched in place.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

type Error = Box<dyn std::error::Error>;

/// The indentation of a key relative to its parent.
const INDENT: usize = 4;

fn main() -> Result<(), Error> {
    println!("cargo:rerun-if-changed=build.rs");
    let mut lines = BTreeMap::new();
    if let Some(source_dir) = source_dir()? {
        visit(&source_dir, &mut lines)?;
    }
    let mut text = String::new();
    for (key, description) in &lines {
        text.push_str(&format!("{key} {description}\n"));
    }
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptions.txt");
    fs::write(out, text)?;
    Ok(())
}

/// The directory of the crate's types for the served Kubernetes version.
fn source_dir() -> Result<Option<PathBuf>, Error> {
    let cargo = env::var("CARGO")?;
    let manifest = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("Cargo.toml");
    let mut command = Command::new(cargo);
    command.args(["metadata", "--locked", "--format-version", "1", "--filter-platform", &env::var("TARGET")?]);
    command.arg("--manifest-path").arg(&manifest);
    // `cargo metadata` needs the dev-dependencies too, which a plain build or `cargo install` has not downloaded.
    let offline = Command::new(command.get_program()).args(command.get_args()).arg("--offline").output()?;
    let output = if offline.status.success() { offline } else { command.output()? };
    if !output.status.success() {
        // Without a network or lock file, the build continues without descriptions.
        println!("cargo:warning=no descriptions: {}", String::from_utf8_lossy(&output.stderr).trim());
        println!("cargo:rerun-if-changed=../../Cargo.lock");
        return Ok(None);
    }
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let packages = metadata["packages"].as_array().map(Vec::as_slice).unwrap_or_default();
    let package = packages.iter().find(|package| package["name"] == "k8s-openapi");
    let manifest = package.and_then(|package| package["manifest_path"].as_str()).map(Path::new);
    Ok(manifest.and_then(Path::parent).map(|root| root.join("src/v1_37")))
}

fn visit(directory: &Path, lines: &mut BTreeMap<String, String>) -> Result<(), Error> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            visit(&path, lines)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            parse_descriptions(&fs::read_to_string(&path)?, lines);
        }
    }
    Ok(())
}

/// Reads the schema of the one type in a file: its name, its own description, and those of its fields.
fn parse_descriptions(source: &str, lines: &mut BTreeMap<String, String>) {
    let Some((_, schema)) = source.split_once("impl crate::schemars::JsonSchema for") else { return };
    let mut name = "";
    let mut field = "";
    let mut field_indent = None;
    for line in schema.lines() {
        let indent = line.len() - line.trim_start().len();
        let line = line.trim();
        if name.is_empty() {
            if let Some(quoted) = line.strip_suffix(".into()").and_then(|line| line.strip_prefix('"')) {
                name = quoted.trim_end_matches('"');
            }
            continue;
        }
        let literal = line.strip_prefix("\"description\": ").and_then(|rest| rest.strip_suffix(',')).or_else(|| {
            let rest = line.strip_prefix("schema_obj.ensure_object().insert(\"description\".into(), ")?;
            rest.strip_suffix(".into());")
        });
        if let Some(literal) = literal {
            lines.entry(format!("{name} {field}")).or_insert_with(|| literal.to_owned());
        } else if let Some(key) = line.strip_suffix(": {").or_else(|| line.strip_suffix(": ({")) {
            // More deeply nested keys belong to a field's schema, whatever their name.
            match field_indent {
                None => field_indent = Some(indent + INDENT),
                Some(expected) if indent == expected => field = key.trim_matches('"'),
                Some(_) => {}
            }
        }
    }
}
