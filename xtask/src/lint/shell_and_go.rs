//! ShellCheck, gofmt and go vet, on all files but those of `exempt.txt`.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use crate::{
    host, paths,
    run::{combine_errors, command, output, run},
    setup,
};

const EXEMPT: &str = include_str!("exempt.txt");

/// The files to check, relative to the checkout.
pub(super) struct Sources {
    shell: Vec<PathBuf>,
    go: Vec<PathBuf>,
}

impl Sources {
    pub(super) fn find() -> anyhow::Result<Self> {
        let mut files = paths::source_files()?;
        files.retain(|file| !is_exempt(file));
        let go = files.extract_if(.., |file| file.extension().is_some_and(|extension| extension == "go")).collect();
        files.retain(|file| is_shell(file));
        Ok(Self { shell: files, go })
    }

    /// Fails with [`setup::Unavailable`] if a linter is missing and cannot be installed.
    pub(super) fn ensure_tools(&self) -> anyhow::Result<()> {
        setup::binaries(&[("shellcheck", "shellcheck")])?;
        setup::require(self.go.is_empty() || host::find("gofmt").is_some(), "needs Go 1.27 or newer")
    }

    pub(super) fn check(&self) -> anyhow::Result<()> {
        let shell = run(command("shellcheck").arg("--external-sources").args(&self.shell));
        combine_errors([shell].into_iter().chain(self.go.iter().map(|file| check_go(file))))
    }
}

fn is_exempt(file: &Path) -> bool {
    EXEMPT.lines().any(|exempt| file == Path::new(exempt))
}

fn is_shell(file: &Path) -> bool {
    if let Some(extension) = file.extension() {
        return extension == "sh";
    }
    let mut start = [0; 32];
    let length = File::open(paths::root().join(file)).and_then(|mut file| file.read(&mut start)).unwrap_or(0);
    let first_line = String::from_utf8_lossy(&start[..length]).lines().next().unwrap_or_default().to_owned();
    first_line.starts_with("#!") && first_line.split(['/', ' ']).any(|word| word == "sh" || word == "bash")
}

fn check_go(file: &Path) -> anyhow::Result<()> {
    let difference = output(command("gofmt").arg("-l").arg(file))?;
    ensure!(difference.is_empty(), "run `gofmt -w {}`", file.display());

    // Such a file compiles only within Kubernetes' module, so the code that builds it there also vets it.
    if std::fs::read_to_string(paths::root().join(file))?.starts_with("//go:build ignore\n") {
        return Ok(());
    }

    let directory = file.parent().context("a Go file has no directory")?;
    let is_in_module = directory.ancestors().any(|ancestor| paths::root().join(ancestor).join("go.mod").exists());
    let target = file.file_name().filter(|_| !is_in_module).unwrap_or(".".as_ref());
    let mut vet = command("go");
    // The flags of the tests' builds, so that Go's cache has the dependencies.
    vet.args(["vet", "-trimpath"]).arg(target).env("CGO_ENABLED", "0").current_dir(paths::root().join(directory));
    let result = vet.output().context("cannot run go vet")?;
    let findings = without_exempt_files(&String::from_utf8_lossy(&result.stderr), directory);
    ensure!(result.status.success() || findings.is_empty(), "go vet in {}:\n{findings}", directory.display());
    Ok(())
}

/// `go vet` checks whole packages, which may contain exempt files.
fn without_exempt_files(report: &str, directory: &Path) -> String {
    let is_exempt_finding = |line: &str| {
        line.split_once(':').is_some_and(|(file, _)| is_exempt(&directory.join(file.trim_start_matches("./"))))
    };
    let is_progress = |line: &str| line.starts_with('#') || line.starts_with("go: downloading");
    Vec::from_iter(report.lines().filter(|line| !is_progress(line) && !is_exempt_finding(line))).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_found_by_extension_or_interpreter_unless_exempt() {
        let shell = Sources::find().unwrap().shell;
        for script in ["xtask/src/build-jobs.sh", "xtask/src/dist/debian/prerm"] {
            assert!(shell.contains(&script.into()), "{shell:?}");
        }
        for other in [".ci/run", "tests/vm/run.sh", "Dockerfile"] {
            assert!(!shell.contains(&other.into()), "{shell:?}");
        }
    }

    #[test]
    fn only_findings_in_exempt_files_are_dropped() {
        let report = "# faults\n./main.go:1:2: unreachable code\nnew.go:3:4: unreachable code\nvet: ./main.go:5:6: undefined: x\n";
        let findings = without_exempt_files(report, "tests/faults".as_ref());
        assert_eq!(findings, "new.go:3:4: unreachable code\nvet: ./main.go:5:6: undefined: x");
    }
}
