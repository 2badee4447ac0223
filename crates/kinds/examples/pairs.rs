//! Checks the codec against recorded pairs of JSON and protobuf, in both directions. `pairs DIRECTORY` prints
//! `NAME/write` if the JSON encodes to the recorded bytes, and `NAME/read` if the bytes decode to the recorded JSON.
//! `cargo xtask golden` runs it.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool prints its results")]

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

use serde_json::Value;
use trireme_kinds::Registry;
use trireme_machinery::codec::protobuf;
use trireme_machinery::schema::decode::{Strictness, normalise};
use trireme_machinery::schema::{Schema, TypeId};

fn main() -> ExitCode {
    let directory = std::env::args().nth(1).unwrap_or_default();
    match check_all(Path::new(&directory)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("pairs: {directory}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn check_all(directory: &Path) -> Result<(), Box<dyn Error>> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if path.extension().is_some_and(|extension| extension == "pb") {
            let json = serde_json::from_slice(&std::fs::read(path.with_extension("json"))?)?;
            check_pair(&name, json, &std::fs::read(&path)?);
        }
    }
    Ok(())
}

fn check_pair(name: &str, json: Value, message: &[u8]) {
    let registry = Registry::builtin();
    let schema = registry.schema();
    let (api_version, kind) =
        (json["apiVersion"].as_str().unwrap_or_default(), json["kind"].as_str().unwrap_or_default());
    let Some(ty) = registry.type_of(api_version, kind) else {
        eprintln!("{name}: unknown type");
        return;
    };
    let text = json.to_string();
    let encoded = protobuf::body(api_version, kind, |writer| {
        writer.message(schema, ty, &mut serde_json::Deserializer::from_str(&text));
    });
    report(name, "write", encoded == message, || first_difference(&encoded, message));
    let decoded = decode(schema, ty, message);
    let expected = normalized(schema, ty, json);
    report(name, "read", decoded.is_some() && decoded == expected, || format!("{decoded:?}\n  expected {expected:?}"));
}

fn report(name: &str, direction: &str, matches: bool, describe_mismatch: impl FnOnce() -> String) {
    if matches {
        println!("{name}/{direction}");
    } else {
        eprintln!("{name}/{direction}: {}", describe_mismatch());
    }
}

fn first_difference(actual: &[u8], expected: &[u8]) -> String {
    let at = actual.iter().zip(expected).take_while(|(a, b)| a == b).count();
    let excerpt = |bytes: &[u8]| bytes[at.min(bytes.len())..bytes.len().min(at + 24)].escape_ascii().to_string();
    format!("at byte {at}: {}\n  expected {}", excerpt(actual), excerpt(expected))
}

/// Decodes a message's object, with the type that the envelope names.
fn decode(schema: &Schema, ty: TypeId, message: &[u8]) -> Option<Value> {
    let envelope = protobuf::decode_envelope(message).ok()?;
    let mut value = protobuf::decode(schema, ty, envelope.raw).ok()?;
    value["apiVersion"] = envelope.api_version.into();
    value["kind"] = envelope.kind.into();
    normalized(schema, ty, value)
}

fn normalized(schema: &Schema, ty: TypeId, value: Value) -> Option<Value> {
    normalise(schema, ty, value, Strictness::Ignore).ok().map(|(value, _)| value)
}
