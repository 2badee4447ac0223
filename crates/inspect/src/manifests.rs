//! Reads manifests as `kubectl apply -f` does: YAML or JSON streams from a file, a directory or standard input.
//!
//! Errors name the source and the line but never quote a value, because manifests contain Secrets.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::Value;
use trireme_machinery::codec::yaml;
use trireme_machinery::error::Error;

/// The files of a directory that are read.
const EXTENSIONS: [&str; 3] = [".json", ".yaml", ".yml"];
/// Size limit of one input file.
const MAX_BYTES: u64 = 64 << 20;

/// Reads the objects in a file, in a directory's files, or on standard input (`-`), in order.
pub fn read(path: &Path) -> anyhow::Result<Vec<Value>> {
    let mut objects = Vec::new();
    for file in files(path, false)? {
        objects.extend(parse(&file.display().to_string(), &load(&file)?)?);
    }
    Ok(objects)
}

/// Parses the objects in `bytes`, skipping empty documents and flattening lists. `source` names the input in errors.
pub fn parse(source: &str, bytes: &[u8]) -> anyhow::Result<Vec<Value>> {
    let mut objects = Vec::new();
    for (index, mut document) in documents(&decode(bytes)).context(source.to_owned())?.into_iter().enumerate() {
        normalize_numbers(&mut document);
        flatten(document, &mut objects).with_context(|| format!("{source}: document {}", index + 1))?;
    }
    Ok(objects)
}

/// Expands a `-f` argument to files, sorted by name.
pub fn files(path: &Path, recursive: bool) -> anyhow::Result<Vec<PathBuf>> {
    let is_url = path.starts_with("http:") || path.starts_with("https:");
    ensure!(!is_url, "URLs are not supported; download the manifest first");
    if path == Path::new("-") || !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let paths = list(path, recursive)?;
    ensure!(!paths.is_empty(), "{} contains no files ending in {}", path.display(), EXTENSIONS.join(", "));
    Ok(paths)
}

fn list(directory: &Path, recursive: bool) -> anyhow::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.with_context(|| format!("cannot read {}", directory.display()))?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    let mut paths = Vec::new();
    for entry in entries {
        // Links to directories are not followed, so the walk cannot loop.
        if entry.file_type()?.is_dir() {
            if recursive {
                paths.extend(list(&entry.path(), true)?);
            }
        } else if EXTENSIONS.iter().any(|extension| entry.file_name().to_string_lossy().ends_with(extension)) {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

/// Reads a file, or standard input for `-`, up to the size limit.
pub fn load(file: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut fill = |input: &mut dyn Read| input.take(MAX_BYTES + 1).read_to_end(&mut bytes);
    let size = match file == Path::new("-") {
        true => fill(&mut std::io::stdin()),
        false => File::open(file).and_then(|mut opened| fill(&mut opened)),
    };
    let size = size.with_context(|| format!("cannot read {}", file.display()))?;
    ensure!(size as u64 <= MAX_BYTES, "{} exceeds the limit of {} MiB", file.display(), MAX_BYTES >> 20);
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Invalid sequences become U+FFFD.
pub fn decode(bytes: &[u8]) -> String {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = rest.chunks(2).map(|pair| pair.try_into().map_or(0xfffd, unit));
        String::from_utf16_lossy(&units.collect::<Vec<_>>())
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    }
}

/// Parses the first YAML document of `text`. The last of two equal keys wins.
pub fn yaml_document(text: &str) -> anyhow::Result<Value> {
    ensure!(!text.contains('\0'), "found a NUL byte; save the file as UTF-8, or as UTF-16 with a byte order mark");
    let parsed = yaml::parse(text.trim_start_matches('\u{feff}').as_bytes()).map_err(|error| {
        // These two messages quote the input.
        match error {
            Error::YamlTag(_) => anyhow!("yaml: a value does not match its !! tag"),
            Error::YamlKey(_) => anyhow!("yaml: invalid map key"),
            error => anyhow!(error),
        }
    })?;
    ensure!(!parsed.too_deep, "the document is nested too deeply");
    Ok(parsed.value)
}

/// Input that starts with `{` is a JSON stream, unless its first or second value turns out to be YAML.
fn documents(text: &str) -> anyhow::Result<Vec<Value>> {
    let (mut values, mut offset) = (Vec::new(), 0);
    if text.trim_start().starts_with('{') {
        let mut stream = serde_json::Deserializer::from_str(text).into_iter::<Value>();
        while let Some(next) = stream.next() {
            match next {
                Ok(value) => values.push(value),
                Err(error) if values.len() > 1 => bail!("json: {error}"),
                Err(_) => break,
            }
            offset = stream.byte_offset();
        }
    }
    let (json, rest) = text.split_at(offset);
    if !rest.trim().is_empty() {
        values.extend(yaml_documents(rest, json.matches('\n').count())?);
    }
    values.retain(|document| !document.is_null());
    Ok(values)
}

/// Splits at `---` lines. `line_offset` lines of the file precede `text`.
fn yaml_documents(text: &str, line_offset: usize) -> anyhow::Result<Vec<Value>> {
    let (mut documents, mut document, mut start) = (Vec::new(), String::new(), line_offset);
    for (number, line) in (line_offset + 1..).zip(text.lines().chain(["---"])) {
        let Some(rest) = line.strip_prefix("---").map(str::trim) else {
            document.extend([line, "\n"]);
            continue;
        };
        ensure!(rest.is_empty() || rest.starts_with('#'), "line {number}: only a comment may follow \"---\"");
        // A failed document is parsed again at its position, so that the error has the file's line number.
        let locate = |error| yaml_document(&("\n".repeat(start) + &document)).err().unwrap_or(error);
        documents.push(yaml_document(&document).map_err(locate)?);
        document.clear();
        start = number;
    }
    Ok(documents)
}

/// kubectl sends `1.0` as `1`, which integer fields accept.
fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Value::Number(number) if number.is_f64() => {
            if let Some(integer) = number.as_f64().and_then(|float| float.to_string().parse::<i64>().ok()) {
                *number = integer.into();
            }
        }
        _ => {}
    }
}

/// Any object with `items` is a list. Items without a type inherit it: a `PodList` contains Pods.
fn flatten(mut document: Value, objects: &mut Vec<Value>) -> anyhow::Result<()> {
    ensure!(document.is_object(), "expected an object with apiVersion and kind");
    let items = match document.get_mut("items").map(Value::take) {
        None => {
            objects.push(document);
            return Ok(());
        }
        Some(Value::Null) => Vec::new(),
        Some(Value::Array(items)) => items,
        Some(_) => bail!("items must be a list"),
    };
    let is_unset = |value: &Value| value.as_str().is_none_or(str::is_empty);
    ensure!(!is_unset(&document["kind"]) && !is_unset(&document["apiVersion"]), "a list needs apiVersion and kind");
    let kind = document["kind"].as_str().unwrap_or_default();
    for (index, mut item) in items.into_iter().enumerate() {
        if item.is_object() && is_unset(&item["kind"]) && is_unset(&item["apiVersion"]) {
            item["kind"] = kind.strip_suffix("List").unwrap_or(kind).into();
            item["apiVersion"] = document["apiVersion"].clone();
        }
        flatten(item, objects).with_context(|| format!("items[{index}]"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_form_yields_the_same_objects() {
        let yaml =
            "# head\n---\napiVersion: v1\nkind: Pod\na: é\n--- # next\nnull\n---\napiVersion: v1\nkind: Pod\na: 1";
        let (first, second) =
            (r#"{"apiVersion":"v1","kind":"Pod","a":"é"}"#, r#"{"apiVersion":"v1","kind":"Pod","a":1.0}"#);
        let typed = "{apiVersion: v1, kind: PodList, items: [{a: é}, {a: 1}]}";
        let with_bom = format!("\u{feff}{yaml}");
        let forms: [Vec<u8>; 11] = [
            yaml.into(),
            yaml.replace('\n', "\r\n").into(),
            with_bom.clone().into(),
            with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            with_bom.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            [b"# d\xe9ploiement\n", yaml.as_bytes()].concat(),
            format!(" {first}\n\t{second}\nnull\t\n").into(),
            format!("{first}\n---\n{second}").into(),
            format!("{first}\n---\n\u{feff}# head\rapiVersion: v1\rkind: Pod\ra: 1\r").into(),
            typed.into(),
            format!("apiVersion: v1\nkind: List\nitems: [{typed}]").into(),
        ];
        let expected = [json!("é"), json!(1)].map(|a| json!({"apiVersion": "v1", "kind": "Pod", "a": a}));
        for form in forms {
            assert_eq!(parse("f", &form).unwrap(), expected, "{}", decode(&form));
        }
    }

    #[test]
    fn the_last_line_gets_a_line_break() {
        assert_eq!(parse("f", b"a: |\n  text").unwrap(), [json!({"a": "text\n"})]);
    }

    #[test]
    fn errors_report_the_location_but_not_the_value() {
        for (text, expected) in [
            ("a: 1\n---\nb: hunter2\n c: 2", "f: yaml: line 4: mapping values"),
            ("a: 1\n--- hunter2", "f: line 2:"),
            ("a: !!int hunter2", "does not match"),
            ("a: &x [hunter2]\n*x : 1", "invalid map key"),
            ("a: 1\n---\nhunter2", "f: document 2: expected an object"),
            ("{}\n{}\n{\"a\": hunter2}", "line 3"),
            ("{apiVersion: v1, kind: List, items: [hunter2]}", "items[0]"),
            ("a\0:\0", "byte order mark"),
        ] {
            let error = format!("{:#}", parse("f", text.as_bytes()).unwrap_err());
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[test]
    fn a_directory_yields_its_manifests_by_name() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("sub.yaml")).unwrap();
        assert!(read(dir.path()).unwrap_err().to_string().contains("no files ending in"));
        for name in ["b.yml", "a.json", "README.md", "sub.yaml/c.yaml"] {
            std::fs::write(dir.path().join(name), json!({"kind": name}).to_string()).unwrap();
        }
        assert_eq!(read(dir.path()).unwrap(), [json!({"kind": "a.json"}), json!({"kind": "b.yml"})]);
        assert_eq!(files(dir.path(), true).unwrap().len(), 3);
    }
}
