//! Tools that are taken from PATH if their version is compatible, and otherwise from conda-forge. Without micromamba,
//! they are built from their maintainers' sources.

use std::{
    fs,
    ops::Range,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use super::GoBinary;
use crate::{
    host, paths,
    run::{cargo, command, run},
    setup,
};

type Version = [u32; 3];

/// A tool and the versions of it that work.
pub(crate) struct Tool {
    name: &'static str,
    version_arguments: &'static [&'static str],
    accepted: Range<Version>,
    /// A conda-forge package with an accepted version.
    package: Option<&'static str>,
    source: Option<Source>,
}

enum Source {
    Go(GoBinary),
    Crate { version: &'static str },
}

impl Tool {
    /// The recorded sessions and the conformance tests depend on the output of this minor version.
    pub(crate) const KUBECTL: Self = Self {
        name: "kubectl",
        version_arguments: &["version", "--client"],
        accepted: [1, 37, 0]..[1, 38, 0],
        package: None,
        source: Some(Source::Go(GoBinary::kubernetes("kubectl", "k8s.io/kubernetes/cmd/kubectl"))),
    };
    pub(crate) const HELM: Self = Self {
        name: "helm",
        version_arguments: &["version", "--short"],
        accepted: [4, 2, 0]..[5, 0, 0],
        package: Some("kubernetes-helm=4"),
        source: Some(Source::Go(GoBinary::new("helm", "v4.3.1", "helm.sh/helm/v4/cmd/helm"))),
    };
    pub(crate) const ACTIONLINT: Self = Self {
        name: "actionlint",
        version_arguments: &["-version"],
        accepted: [1, 7, 7]..[2, 0, 0],
        package: Some("actionlint>=1.7.7,<2"),
        source: Some(Source::Go(GoBinary::new("actionlint", "v1.7.12", "github.com/rhysd/actionlint/cmd/actionlint"))),
    };
    /// The Compose plugin of the docker command.
    pub(crate) const COMPOSE: Self = Self {
        name: "docker-compose",
        version_arguments: &["version"],
        accepted: [2, 40, 0]..[3, 0, 0],
        package: Some("docker-compose=2.40"),
        source: Some(Source::Go(super::COMPOSE)),
    };
    pub(crate) const TRAEFIK: Self = Self {
        name: "traefik",
        version_arguments: &["version"],
        accepted: [3, 5, 0]..[4, 0, 0],
        package: Some("traefik=3.7"),
        source: None,
    };
    pub(crate) const TILT: Self = Self {
        name: "tilt",
        version_arguments: &["version"],
        accepted: [0, 33, 0]..[1, 0, 0],
        package: Some("tilt=0.36"),
        source: None,
    };
    /// The S3 server that scheduled backups are tested with. Its version is the date of its release.
    pub(crate) const MINIO: Self = Self {
        name: "minio",
        version_arguments: &["--version"],
        accepted: [2024, 0, 0]..[2100, 0, 0],
        package: Some("minio-server=2025"),
        source: None,
    };
    pub(crate) const NEXTEST: Self = Self {
        name: "cargo-nextest",
        version_arguments: &["--version"],
        accepted: [0, 9, 100]..[0, 10, 0],
        package: Some("cargo-nextest>=0.9.100,<0.10"),
        source: Some(Source::Crate { version: "0.9.132" }),
    };
    pub(crate) const DENY: Self = Self {
        name: "cargo-deny",
        version_arguments: &["--version"],
        accepted: [0, 19, 0]..[1, 0, 0],
        package: Some("cargo-deny>=0.19,<1"),
        source: Some(Source::Crate { version: "0.19.0" }),
    };
    pub(crate) const MDBOOK: Self = Self {
        name: "mdbook",
        version_arguments: &["--version"],
        accepted: [0, 5, 2]..[0, 6, 0],
        package: Some("mdbook=0.5"),
        source: Some(Source::Crate { version: "0.5.2" }),
    };

    /// Finds or builds the tool and links it at [`paths::tool`], where xtask and the tests look for it.
    pub(crate) fn ensure(&self) -> anyhow::Result<()> {
        let link = paths::tool(self.name);
        let binary = match host::find_all(self.name).find(|binary| self.is_compatible(binary)) {
            Some(binary) => binary,
            None if self.is_compatible(&link) => return Ok(()),
            None => self.install()?,
        };
        // The binary in PATH may itself be a link to the one that xtask installed.
        if link.canonicalize().ok() == Some(binary.canonicalize()?) {
            return Ok(());
        }
        fs::create_dir_all(paths::tools()).with_context(|| paths::tools().display().to_string())?;
        let temporary = link.with_extension(std::process::id().to_string());
        symlink(binary, &temporary)
            .and_then(|()| fs::rename(&temporary, &link))
            .with_context(|| link.display().to_string())
    }

    fn is_compatible(&self, binary: &Path) -> bool {
        // Some wrappers of kubectl contact the current cluster even for `version --client`.
        let output = command(binary).args(self.version_arguments).env("KUBECONFIG", "/dev/null").output();
        output.is_ok_and(|output| self.accepts(&String::from_utf8_lossy(&output.stdout)))
    }

    fn accepts(&self, version_output: &str) -> bool {
        first_version(version_output).is_some_and(|version| self.accepted.contains(&version))
    }

    fn install(&self) -> anyhow::Result<PathBuf> {
        let prebuilt = self.package.context("there is no package").and_then(|it| conda_install(self.name, it));
        match &self.source {
            Some(Source::Go(binary)) => prebuilt.or_else(|_| binary.ensure().map(|()| binary.path())),
            Some(Source::Crate { version }) => prebuilt.or_else(|_| cargo_install(self.name, version)),
            None => prebuilt,
        }
    }
}

/// Builds a crate's binary into the cache, once per version, and returns its path.
pub(crate) fn cargo_install(name: &str, version: &str) -> anyhow::Result<PathBuf> {
    let root = paths::cache().join("tools").join(format!("{name}-{version}"));
    let binary = root.join("bin").join(name);
    if !binary.exists() {
        println!("setup: building {name} {version} into {}; this takes a few minutes", root.display());
        let mut install = cargo();
        install.args(["install", name, "--locked", "--debug", "--version", version, "--root"]).arg(root);
        run(install.env_remove("CARGO_TARGET_DIR"))?;
    }
    Ok(binary)
}

/// Installs a conda-forge package into the cache, and returns the path of its binary.
pub(crate) fn conda_install(name: &str, package: &str) -> anyhow::Result<PathBuf> {
    setup::require(
        host::find("micromamba").is_some(),
        &format!("needs {package} in PATH, or micromamba to install it"),
    )?;
    let prefix = paths::cache().join("tools").join(name);
    println!("setup: installing {package} into {}", prefix.display());
    run(command("micromamba")
        .args(["create", "--quiet", "--yes", "--channel=conda-forge", package, "--prefix"])
        .arg(&prefix))?;
    Ok(prefix.join("bin").join(name))
}

/// The date in `RELEASE.YEAR-MONTH-DAY`, or else the first `MAJOR.MINOR[.PATCH]` in the text.
fn first_version(text: &str) -> Option<Version> {
    let text = text.split_once("RELEASE.").map_or_else(|| text.to_owned(), |(_, date)| date.replace('-', "."));
    text.split(|c: char| !c.is_ascii_digit() && c != '.').find_map(|word| {
        let mut numbers = word.split('.').map_while(|number| number.parse().ok());
        Some([numbers.next()?, numbers.next()?, numbers.next().unwrap_or(0)])
    })
}

#[cfg(test)]
mod tests {
    use super::Tool;

    #[test]
    fn versions_are_checked() {
        for (tool, output, accepted) in [
            (Tool::KUBECTL, "Client Version: v1.37.1\nKustomize Version: v5.8.1\n", true),
            (Tool::KUBECTL, "Client Version: v1.32.4-dispatcher\n", false),
            (Tool::KUBECTL, "Client Version: v1.38.0\n", false),
            (Tool::HELM, "v4.2.0+g3e5ed4b\n", true),
            (Tool::HELM, "v4.3\n", true),
            (Tool::HELM, "v3.19.0+g3d8990f\n", false),
            (Tool::NEXTEST, "cargo-nextest 0.9.132\nhost: x86_64-unknown-linux-gnu\n", true),
            (Tool::NEXTEST, "cargo-nextest 0.9.72\n", false),
            (Tool::TRAEFIK, "Version:      3.7.1\nGo version:   go1.26.2\n", true),
            (Tool::MINIO, "minio version RELEASE.2025-01-20T14-49-07Z\nRuntime: go1.23.5 linux/amd64\n", true),
            (Tool::MINIO, "minio version RELEASE.2023-08-23T10-07-06Z\n", false),
            (Tool::DENY, "", false),
        ] {
            assert_eq!(tool.accepts(output), accepted, "{output}");
        }
    }
}
