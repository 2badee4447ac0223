//! The release number and the commit of this binary. Only this crate knows the commit, so that a new commit recompiles
//! no other crate.

use std::{ffi::OsString, path::Path};

use serde::Serialize;

/// Such as `0.1.3 (0123456789ab)`. The build script composes it.
pub(crate) const TEXT: &str = env!("TRIREME_VERSION_TEXT");

/// Whether the web console's pages are built in. A build without access to npm's registry lacks them.
pub(crate) fn has_console() -> bool {
    env!("TRIREME_HAS_CONSOLE") == "true"
}

/// Warns of a build that is quick to compile and slow to run.
pub(crate) fn optimization_note() -> Option<&'static str> {
    (env!("TRIREME_OPT_LEVEL") == "0").then_some(
        "note: this build is not optimized, so it is several times slower; for the fast one, run `cargo xtask up` without \
         --dev, or `docker compose up --build` without TRIREME_PROFILE",
    )
}

/// Prints the help, the version or a usage error, and exits. Scripts parse the version, so the note goes to standard error.
pub(crate) fn exit(error: &clap::Error) -> ! {
    if let Some(note) = optimization_note().filter(|_| error.kind() == clap::error::ErrorKind::DisplayVersion) {
        eprintln!("{note}");
    }
    error.exit()
}

/// The version, as `status` reports it.
#[derive(Serialize)]
pub(crate) struct Version {
    number: &'static str,
    /// Absent if the build could not find it. It ends in `-dirty` if the sources differed from that commit.
    commit: Option<&'static str>,
}

impl Default for Version {
    fn default() -> Self {
        let commit = Some(env!("TRIREME_BUILT_COMMIT")).filter(|commit| !commit.is_empty());
        Self { number: env!("CARGO_PKG_VERSION"), commit }
    }
}

/// The response to a service's command line, if it requests the version. The service itself knows only the number.
pub(crate) fn of_service(mut arguments: impl Iterator<Item = OsString>) -> Option<String> {
    let binary = arguments.next()?;
    let line = match Path::new(&binary).file_name()?.to_str()? {
        name if name.starts_with("trireme-") => format!("{name} {TEXT}"),
        // kubeadm parses this.
        "kubelet" => format!("Kubernetes {}", trireme_service::reported_version()),
        _ => return None,
    };
    let mut flags = arguments.take_while(|argument| argument != "--");
    flags.any(|flag| flag == "--version" || flag == "-V").then_some(line)
}

/// The build script's code, which cargo does not test by itself.
#[cfg(test)]
#[path = "../build/commit.rs"]
mod commit;

#[cfg(test)]
mod tests {
    use std::{fs, process::Command};

    use super::*;

    const HASH: &str = "0123456789abcdef0123456789abcdef01234567";

    #[test]
    fn a_service_reports_the_commit_too() {
        let respond = |line: &str| of_service(line.split(' ').map(OsString::from));
        assert_eq!(respond("/usr/bin/trireme-store --version"), Some(format!("trireme-store {TEXT}")));
        assert_eq!(respond("trireme-dns --port=1 -V"), Some(format!("trireme-dns {TEXT}")));
        for line in ["trireme-store --name=--version", "trireme-store -- --version", "etcd --version"] {
            assert_eq!(respond(line), None, "{line}");
        }
    }

    fn git(directory: &Path, arguments: &str) -> String {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]).args(arguments.split(' '));
        let output = git.env("GIT_CONFIG_GLOBAL", "/dev/null").current_dir(directory).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn write(path: &Path, content: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    #[test]
    fn the_commit_comes_from_git_or_from_an_archive_and_is_never_guessed() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let find = |root: &Path| commit::find(root, None).unwrap().commit;
        write(&root.join(".gitattributes"), include_str!("../../.gitattributes"));
        write(&root.join("cli/build/commit.txt"), "$Format:%H$\n");
        write(&root.join("crates/a/src/lib.rs"), "");
        assert_eq!(find(root), None);
        git(root, "init");
        assert_eq!(find(root), None);
        git(root, "add .");
        git(root, "commit --message=first");
        let head = git(root, "rev-parse HEAD")[..12].to_owned();
        assert_eq!(find(root).unwrap(), head);
        let inputs = commit::find(root, None).unwrap().inputs;
        for input in [".git/HEAD", ".git/refs/heads", "crates/a/src"] {
            assert!(inputs.contains(&input.into()), "{inputs:?}");
        }

        write(&root.join("README.md"), "");
        assert_eq!(find(root).unwrap(), head);
        write(&root.join("crates/a/src/lib.rs"), "changed");
        assert_eq!(find(root).unwrap(), format!("{head}-dirty"));

        git(root, "archive --prefix=unpacked/ --output=source.tar HEAD");
        tar::Archive::new(fs::File::open(root.join("source.tar")).unwrap()).unpack(root).unwrap();
        git(root, "commit --all --message=second");
        assert_eq!(find(&root.join("unpacked")).unwrap(), head);

        write(&root.join("copied/cli/build/commit.txt"), "$Format:%H$\n");
        assert_eq!(find(&root.join("copied")), None, "an enclosing repository is another project's");
    }

    #[test]
    fn a_specified_commit_must_be_a_hash() {
        let directory = tempfile::tempdir().unwrap();
        let find = |value| commit::find(directory.path(), Some(value)).map(|found| found.commit);
        assert_eq!(find(HASH).unwrap().unwrap(), HASH[..12]);
        assert_eq!(find("").unwrap(), None);
        assert!(find("main").unwrap_err().contains("TRIREME_COMMIT"));
    }
}
