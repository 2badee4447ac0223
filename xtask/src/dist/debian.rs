//! The Debian package. Its maintainer scripts, in `debian/`, neither enable nor start the unit.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::Context as _;

use super::{VERSION, architecture, write_checksum};
use crate::{
    paths,
    run::{command, output, run},
    setup::requirements,
};

const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/trireme"),
    ("fish", "usr/share/fish/vendor_completions.d/trireme.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_trireme"),
];

/// Writes the package and its checksum into a directory. Returns the package's path.
pub(super) fn write(binary: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    let staging = tempfile::tempdir()?;
    stage(binary, &required_glibc(binary)?, staging.path())?;
    let package = super::package(directory);
    let mut dpkg = command("dpkg-deb");
    // Ubuntu's default, zstd, is too new for some versions of dpkg.
    dpkg.args(["--build", "--root-owner-group", "-Zgzip", "-z6"]).arg(staging.path()).arg(&package);
    run(dpkg.stdout(Stdio::null()))?;
    write_checksum(&package)?;
    Ok(package)
}

/// The oldest version of glibc on which a binary runs.
pub(super) fn required_glibc(binary: &Path) -> anyhow::Result<String> {
    let symbols = output(command("readelf").args(["--wide", "--version-info"]).arg(binary))?;
    Ok(newest_glibc(&symbols).context("the binary does not use glibc")?.to_owned())
}

/// Writes the package's files below `root`.
fn stage(binary: &Path, glibc: &str, root: &Path) -> anyhow::Result<()> {
    let read = |path: &str| fs::read_to_string(paths::root().join(path)).with_context(|| path.to_owned());
    let add = |path: &str, content: &[u8], mode: u32| {
        let file = root.join(path);
        fs::create_dir_all(file.parent().unwrap_or(root))?;
        fs::write(&file, content)?;
        fs::set_permissions(file, fs::Permissions::from_mode(mode))
    };
    let program = fs::read(binary).with_context(|| binary.display().to_string())?;
    add("usr/bin/trireme", &program, 0o755)?;
    let unit = read("cli/systemd/trireme.service")?.replace("/usr/local/bin/", "/usr/bin/");
    add("usr/lib/systemd/system/trireme.service", unit.as_bytes(), 0o644)?;
    for (shell, path) in COMPLETIONS {
        add(path, output(command(binary).args(["completions", shell]))?.as_bytes(), 0o644)?;
    }
    add("usr/share/doc/trireme/copyright", [read("NOTICE")?, read("LICENSE")?].join("\n").as_bytes(), 0o644)?;
    add("usr/share/doc/trireme/CHANGELOG.md", read("CHANGELOG.md")?.as_bytes(), 0o644)?;
    add("DEBIAN/control", control(glibc, program.len().div_ceil(1024)).as_bytes(), 0o644)?;
    for script in ["postinst", "prerm", "postrm"] {
        add(&format!("DEBIAN/{script}"), read(&format!("xtask/src/dist/debian/{script}"))?.as_bytes(), 0o755)?;
    }
    // The directories' modes must not depend on the umask.
    run(command("chmod").args(["-R", "go=rX"]).arg(root))
}

/// NATS is only suggested, because its package starts a server that listens on every interface.
fn control(glibc: &str, size_kib: usize) -> String {
    format!(
        "Package: trireme\n\
         Version: {VERSION}\n\
         Architecture: {}\n\
         Maintainer: Trireme maintainers\n\
         Section: admin\n\
         Priority: optional\n\
         Installed-Size: {size_kib}\n\
         Depends: libc6 (>= {glibc}), libgcc-s1, {}\n\
         Recommends: kmod, rootlesskit, slirp4netns, uidmap, dbus-user-session\n\
         Suggests: nats-server\n\
         Description: Kubernetes-compatible cluster that traces and explains what it does\n \
         One binary contains the control plane, the node's services and the web console.\n \
         Installing it starts no cluster; run `trireme up`, or enable trireme.service.\n",
        architecture(),
        requirements::node_packages().join(", "),
    )
}

/// The newest version of glibc in the output of `readelf --version-info`.
fn newest_glibc(symbols: &str) -> Option<&str> {
    let numbers = |version: &str| version.split('.').map(str::parse).collect::<Result<Vec<u32>, _>>().ok();
    let versions = symbols.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_"));
    versions.filter_map(|version| Some((numbers(version)?, version))).max().map(|(_, version)| version)
}

#[cfg(test)]
mod tests {
    use super::{super::tests::fake_binary, *};

    #[test]
    fn glibc_versions_are_compared_as_numbers() {
        let symbols =
            "Name: GLIBC_2.9 Flags: none\nName: GLIBC_2.34\nName: GLIBC_PRIVATE\nName: GLIBC_2.2.5\nName: GCC_4.2.0";
        assert_eq!(newest_glibc(symbols), Some("2.34"));
    }

    #[test]
    fn the_unit_runs_the_packaged_binary_and_the_dependencies_suffice_for_a_node() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("root");
        stage(&fake_binary(directory.path(), VERSION), "2.34", &root).unwrap();
        let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
        let unit = read("usr/lib/systemd/system/trireme.service");
        assert!(unit.contains("\nExecStart=/usr/bin/trireme up ") && !unit.contains("/usr/local"), "{unit}");
        assert_eq!(read("usr/share/zsh/vendor-completions/_trireme"), "completions zsh\n");
        let control = read("DEBIAN/control");
        let depends = control.lines().find_map(|line| line.strip_prefix("Depends: ")).unwrap();
        for package in ["libc6 (>= 2.34)", "containerd", "runc", "containernetworking-plugins", "nftables", "conntrack"]
        {
            assert!(depends.split(", ").any(|name| name == package), "{depends}");
        }
        assert!(!depends.contains("nats"), "{depends}");
    }

    #[test]
    fn only_removal_stops_the_unit_and_nothing_starts_it() {
        let directory = tempfile::tempdir().unwrap();
        let calls = |script: &str, action: &str| {
            let text = fs::read_to_string(paths::root().join("xtask/src/dist/debian").join(script)).unwrap();
            let text = text.replace("/run/systemd/system", &directory.path().display().to_string());
            output(command("sh").args(["-c", &format!("systemctl() {{ echo \"$@\"; }}\n{text}"), script, action]))
                .unwrap()
        };
        assert_eq!(calls("postinst", "configure"), "daemon-reload\n");
        assert_eq!(calls("prerm", "upgrade"), "");
        assert_eq!(calls("prerm", "remove"), "disable --now trireme.service\n");
        assert_eq!(calls("postrm", "remove"), "daemon-reload\n");
    }
}
