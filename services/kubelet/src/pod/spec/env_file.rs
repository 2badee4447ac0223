//! `env[].valueFrom.fileKeyRef`: a variable from a file that an init container wrote to an emptyDir.
//!
//! Errors never quote the file, which may hold secrets.

use crate::error::{Error, Result};
use k8s_openapi::api::core::v1::FileKeySelector;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag};
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;

const MAX_BYTES: u64 = 1 << 20;
const BLANK: [char; 2] = [' ', '\t'];

/// The value that the selector refers to, or `None` if it is optional and missing. Blocks.
pub(super) fn lookup(volume: &Path, selector: &FileKeySelector) -> Result<Option<String>> {
    let FileKeySelector { key, path, volume_name, optional } = selector;
    let optional = *optional == Some(true);
    let file = format!("\"{path}\" of volume \"{volume_name}\"");
    let text = match read(volume, path) {
        Ok(text) => text,
        Err(error) if optional && error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::Pod(format!("couldn't parse env file {file}: {error}"))),
    };
    match find(&text, key).map_err(|reason| Error::Pod(format!("couldn't parse env file {file}: {reason}")))? {
        "" if optional => Ok(None),
        "" => Err(Error::Pod(format!("environment variable key \"{key}\" not found in file {file}"))),
        value => Ok(Some(value.to_owned())),
    }
}

/// The Pod controls the volume, so links are resolved inside it, and devices and pipes are never opened.
fn read(volume: &Path, path: &str) -> io::Result<String> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let handle = File::from(nix::fcntl::openat2(File::open(volume)?, path, how)?);
    if !handle.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut text = String::new();
    File::open(format!("/proc/self/fd/{}", handle.as_raw_fd()))?.take(MAX_BYTES + 1).read_to_string(&mut text)?;
    if text.len() as u64 > MAX_BYTES {
        return Err(io::Error::other("larger than 1 MiB"));
    }
    Ok(text.replace("\r\n", "\n"))
}

/// The first value of `key` in lines of `NAME='value'`, or an empty string. A value may span lines and has no escapes.
fn find<'a>(text: &'a str, key: &str) -> Result<&'a str, String> {
    let mut rest = text;
    while !rest.is_empty() {
        rest = rest.trim_start_matches(BLANK);
        let entry = rest;
        let invalid = |reason: &str| {
            let line = text[..text.len() - entry.len()].matches('\n').count() + 1;
            format!("invalid environment variable format at line {line}: {reason}")
        };
        let line;
        (line, rest) = split_line(entry);
        if is_blank_or_comment(line) {
            continue;
        }
        let (name, _) = line.split_once('=').ok_or_else(|| invalid("missing '='"))?;
        if name.is_empty() {
            return Err(invalid("empty variable name"));
        }
        if name.ends_with(BLANK) {
            return Err(invalid("whitespace before '=' is not allowed"));
        }
        let assigned = &entry[name.len() + 1..];
        // As in a shell, `NAME= 'value'` assigns nothing.
        let mut value = "";
        if !assigned.starts_with(BLANK) {
            let quoted =
                assigned.strip_prefix('\'').ok_or_else(|| invalid("value must be enclosed in single quotes"))?;
            let (after_quote, trailer);
            (value, after_quote) = quoted.split_once('\'').ok_or_else(|| invalid("unclosed single quote"))?;
            (trailer, rest) = split_line(after_quote);
            if !is_blank_or_comment(trailer.trim_start_matches(BLANK)) {
                return Err(invalid("unexpected content after closing quote"));
            }
        }
        if name == key {
            return Ok(value);
        }
    }
    Ok("")
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn is_blank_or_comment(line: &str) -> bool {
    line.is_empty() || line.starts_with('#')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_single_quoted() {
        let text = "# comment\n\n  A='1' # note\nB='two\nC=lines'\nC='$x\\n'\nD= 'ignored'\nA='again'";
        let values = ["A", "B", "C", "D", "E"].map(|key| find(text, key).unwrap());
        assert_eq!(values, ["1", "two\nC=lines", "$x\\n", "", ""]);
    }

    #[test]
    fn syntax_errors_include_the_line_number() {
        for (line, reason) in [
            ("B", "missing '='"),
            ("='1'", "empty variable name"),
            ("B ='1'", "whitespace before '=' is not allowed"),
            ("B=1", "value must be enclosed in single quotes"),
            ("B='1", "unclosed single quote"),
            ("B='1' 2", "unexpected content after closing quote"),
        ] {
            let error = find(&format!("A='1'\n{line}\n"), "B").unwrap_err();
            assert_eq!(error, format!("invalid environment variable format at line 2: {reason}"));
        }
    }

    #[test]
    fn only_regular_files_inside_the_volume_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        std::fs::create_dir(&volume).unwrap();
        std::fs::write(volume.join("env"), "A='inside'").unwrap();
        std::fs::write(dir.path().join("outside"), "A='outside'").unwrap();
        std::os::unix::fs::symlink("../outside", volume.join("link")).unwrap();
        nix::unistd::mkfifo(&volume.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let get = |path: &str, key: &str, optional| {
            let (key, path, volume_name) = (key.into(), path.into(), "v".into());
            lookup(&volume, &FileKeySelector { key, path, volume_name, optional: Some(optional) }).ok()
        };
        assert_eq!(get("env", "A", false), Some(Some("inside".into())));
        assert_eq!([get("env", "B", true), get("missing", "A", true)], [Some(None), Some(None)]);
        assert_eq!([get("env", "B", false), get("link", "A", false), get("pipe", "A", true)], [None, None, None]);
    }
}
