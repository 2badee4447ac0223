//! The install script. It is the same for every architecture.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::ensure;

use super::VERSION;

/// Writes the script into a directory, and returns its path. It downloads from `url` by default.
pub(super) fn write(directory: &Path, url: Option<&str>) -> anyhow::Result<PathBuf> {
    let is_valid =
        |url: &str| (url.starts_with("https://") || url.starts_with("http://")) && !url.contains(['\'', '\n']);
    ensure!(url.is_none_or(is_valid), "--url must start with https:// or http://, and contain no quotes");
    let script = directory.join("install.sh");
    let text = include_str!("install.sh").replace("@VERSION@", VERSION).replace("@URL@", url.unwrap_or_default());
    fs::write(&script, text)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    Ok(script)
}

#[cfg(test)]
mod tests {
    use super::{
        super::{archive, tests::fake_binary},
        *,
    };
    use crate::run::command;

    #[test]
    fn installs_only_an_archive_that_matches_its_checksum() {
        let directory = tempfile::tempdir().unwrap();
        let binary = fake_binary(directory.path(), VERSION);
        let archive = archive::write(&binary, directory.path()).unwrap();
        let script = write(directory.path(), None).unwrap();
        let bin_dir = directory.path().join("my bin");
        let install = |arguments: &[&str]| {
            let output = command("sh").arg(&script).arg("--bin-dir").arg(&bin_dir).args(arguments).output().unwrap();
            if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
        };
        install(&[]).unwrap();
        assert_eq!(fs::read(bin_dir.join("trireme")).unwrap(), fs::read(binary).unwrap());

        fs::write(bin_dir.join("trireme"), "previous").unwrap();
        assert!(install(&["--from", "/nonexistent"]).unwrap_err().contains("failed to fetch"));
        assert!(install(&["--from"]).unwrap_err().contains("needs a value"));
        assert!(install(&["--force"]).unwrap_err().contains("unknown argument"));
        let padded = [fs::read(&archive).unwrap(), vec![0]].concat();
        fs::write(&archive, padded).unwrap();
        assert!(install(&[]).unwrap_err().contains("does not match its checksum"));
        fs::write(archive.with_added_extension("sha256"), "").unwrap();
        assert!(install(&[]).unwrap_err().contains("does not match its checksum"));
        assert_eq!(fs::read(bin_dir.join("trireme")).unwrap(), b"previous");
        assert_eq!(fs::read_dir(&bin_dir).unwrap().count(), 1);
    }

    #[test]
    fn a_tilde_is_expanded_and_the_printed_command_runs() {
        let directory = tempfile::tempdir().unwrap();
        archive::write(&fake_binary(directory.path(), VERSION), directory.path()).unwrap();
        let mut install = command("sh");
        install.arg(write(directory.path(), None).unwrap()).arg("--bin-dir=~/Ann's bin").env("HOME", directory.path());
        let printed = crate::run::output(install.current_dir(directory.path())).unwrap();
        assert!(directory.path().join("Ann's bin/trireme").exists());
        let (_, suggested) = printed.split_once("sudo ").unwrap();
        assert_eq!(crate::run::output(command("sh").args(["-c", suggested])).unwrap().trim(), "up");
    }

    #[test]
    fn the_url_is_validated_and_becomes_the_default() {
        let directory = tempfile::tempdir().unwrap();
        assert!(write(directory.path(), Some("https://example.com/'; reboot")).is_err());
        let script = write(directory.path(), Some("https://example.com/v1")).unwrap();
        let help = crate::run::output(command("sh").arg(script).arg("--help")).unwrap();
        assert!(help.contains("[default: https://example.com/v1]"), "{help}");
    }
}
