//! `trireme envtest`: stands in for the `etcd` and `kube-apiserver` that controller-runtime's envtest starts.
//!
//! The command makes a directory of links to this binary, and stores its options there. envtest starts and stops the
//! processes. `api_server` is what runs as `kube-apiserver`, and `etcd` what runs as `etcd`.

pub(crate) mod api_server;
pub(crate) mod etcd;

use std::{
    env,
    ffi::OsString,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context as _;
use sha2::{Digest as _, Sha256};
use trireme_machine::{binaries, multicall, removal::Scratch};

use super::control_plane::{Components, server::Signals};
use crate::ui::terminal;

const COMPONENTS_FILE: &str = "components.json";
/// The first API server that starts from a command's directory deletes this file.
const UNUSED_FILE: &str = "trireme-unused";

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    components: Components,
    /// Directory for the links. By default one below ~/.cache/trireme/envtest that is named after the options.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// A command whose tests use Trireme, even if it chooses other assets, as `make test` does.
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "dir")]
    command: Vec<OsString>,
}

/// Runs the command, or else prints the directory, for `KUBEBUILDER_ASSETS`.
pub(crate) fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let binary = multicall::current_binary()?;
    let components = serde_json::to_string(&options.components)?;
    let mut links = vec![("etcd", binary.clone()), ("kube-apiserver", binary.clone())];
    links.extend(binaries::find("kubectl").map(|kubectl| ("kubectl", kubectl)));
    if let Some((program, arguments)) = options.command.split_first() {
        // With new paths in the variables, `go test` cannot use a cached result.
        let dir = Scratch::new_in(&env::temp_dir(), ".tmp").context("cannot create a temporary directory")?;
        install(dir.path(), &links, &components)?;
        #[allow(clippy::disallowed_methods, reason = "the command is the user's")]
        let mut command = tokio::process::Command::new(program);
        return trireme_machine::runtime()?.block_on(run_tests(command.args(arguments), dir.path()));
    }
    let dir = match &options.dir {
        Some(dir) => std::path::absolute(dir)?,
        None => default_dir(&format!("{}\n{components}", binary.display()))?,
    };
    install(&dir, &links, &components).with_context(|| dir.display().to_string())?;
    terminal::line(dir.display()).map(|()| ExitCode::SUCCESS)
}

/// controller-runtime prefers the variable of each binary to `KUBEBUILDER_ASSETS`, which most Makefiles overwrite.
async fn run_tests(command: &mut tokio::process::Command, dir: &Path) -> anyhow::Result<ExitCode> {
    fs::write(dir.join(UNUSED_FILE), "")?;
    command.env("KUBEBUILDER_ASSETS", dir);
    command.env("TEST_ASSET_ETCD", dir.join("etcd")).env("TEST_ASSET_KUBE_APISERVER", dir.join("kube-apiserver"));
    let code = Signals::new()?.run(command).await?;
    if dir.join(UNUSED_FILE).exists() {
        eprintln!(
            "warning: no test started Trireme's API server. Check that the tests use envtest, and set neither \
             DownloadBinaryAssets nor UseExistingCluster."
        );
    }
    Ok(code)
}

fn default_dir(key: &str) -> anyhow::Result<PathBuf> {
    let cache = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = cache.or_else(|| Some(env::home_dir()?.join(".cache"))).context("there is no home; specify --dir")?;
    let name: String = Sha256::digest(key)[..6].iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(cache.join("trireme/envtest").join(name))
}

/// Each entry is renamed into place, since tests may be using the directory.
fn install(dir: &Path, links: &[(&str, PathBuf)], components: &str) -> anyhow::Result<()> {
    fs::create_dir_all(dir)?;
    let staging = Scratch::new_in(dir, ".tmp")?;
    fs::write(staging.path().join(COMPONENTS_FILE), components)?;
    let mut names = vec![COMPONENTS_FILE];
    for (name, target) in links.iter().filter(|(name, target)| *target != dir.join(name)) {
        let is_file = fs::symlink_metadata(dir.join(name)).is_ok_and(|existing| !existing.is_symlink());
        anyhow::ensure!(!is_file, "{name} exists and is not a symlink; refusing to replace it");
        let is_foreign = dir.join(name).exists()
            && !dir.join(COMPONENTS_FILE).exists()
            && dir.join(name).canonicalize().ok() != target.canonicalize().ok();
        anyhow::ensure!(!is_foreign, "{name} is a link that this command did not create; refusing to replace it");
        symlink(target, staging.path().join(name))?;
        names.push(name);
    }
    Ok(names.into_iter().try_for_each(|name| fs::rename(staging.path().join(name), dir.join(name)))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_controller_is_rejected() {
        let parse = |list: &str| <crate::Cli as clap::Parser>::try_parse_from(["trireme", "envtest", list]).map(drop);
        parse("--controllers").unwrap();
        parse("--controllers=*,garbagecollector,-job-controller").unwrap();
        let error = parse("--controllers=namespace,garbagecolector").unwrap_err().to_string();
        assert!(error.contains(r#"named "garbagecolector""#) && error.contains("garbage-collector"), "{error}");
    }

    #[test]
    fn links_are_replaced_but_files_are_not() {
        let dir = tempfile::tempdir().unwrap();
        for target in ["/a", "/b"] {
            install(dir.path(), &[("etcd", target.into())], "{}").unwrap();
            assert_eq!(fs::read_link(dir.path().join("etcd")).unwrap(), Path::new(target));
        }
        fs::write(dir.path().join("kube-apiserver"), "upstream's").unwrap();
        install(dir.path(), &[("etcd", "/c".into()), ("kube-apiserver", "/c".into())], "{}").unwrap_err();
        assert_eq!(fs::read_link(dir.path().join("etcd")).unwrap(), Path::new("/b"));
    }
}
