//! The process that envtest starts as `kube-apiserver`. It starts the other components, and then becomes the API server.
//! The kernel kills them when that exits.

use std::{
    env,
    ffi::OsString,
    fs,
    io::Write as _,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use kube::config::{KubeConfigOptions, Kubeconfig};
use nix::sys::{prctl, signal::Signal};
use serde_json::json;
use trireme_machine::multicall;

use super::{COMPONENTS_FILE, Components, nodes};
use crate::ui::terminal;

/// Test packages run in parallel, and nothing waits for a request once a test has ended.
const DEFAULT_FLAGS: [&str; 2] = ["--resources-port=0", "--shutdown-timeout=0s"];
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A component that starts once the API server is ready.
#[derive(clap::Args)]
pub(crate) struct Companion {
    /// The API server's process.
    parent: u32,
    kubeconfig: PathBuf,
    /// A service and its flags, or `nodes` and their number.
    #[arg(allow_hyphen_values = true, required = true)]
    command: Vec<String>,
}

/// Through any other link of that name, this is the plain API server.
pub(crate) fn main() -> ExitCode {
    let arguments = Vec::from_iter(env::args_os());
    let file = Path::new(&arguments[0]).with_file_name(COMPONENTS_FILE);
    if !file.is_absolute() || !file.exists() || arguments.iter().any(|argument| argument == "--help") {
        return trireme_apiserver::main();
    }
    terminal::exit_code(start(&file, &arguments[1..]))
}

fn start(file: &Path, arguments: &[OsString]) -> anyhow::Result<()> {
    let components = serde_json::from_slice(&fs::read(file)?).with_context(|| file.display().to_string())?;
    let binary = multicall::current_binary()?;
    let mut server = Command::new(&binary);
    server.arg0("trireme-apiserver").args(DEFAULT_FLAGS).args(arguments);
    let commands = plan(&components, arguments);
    if !commands.is_empty() {
        let (tokens, kubeconfig) = write_credentials(arguments)?;
        server.arg("--token-auth-file").arg(tokens);
        for command in commands {
            let mut companion = Command::new(&binary);
            companion.args(["envtest-companion", &std::process::id().to_string()]).arg(&kubeconfig);
            companion.args(command).stdin(Stdio::null()).spawn()?;
        }
    }
    Err(server.exec().into())
}

/// The commands of the [`Companion`]s.
fn plan(components: &Components, arguments: &[OsString]) -> Vec<Vec<String>> {
    let has_nodes = components.nodes > 0;
    let mut commands = Vec::new();
    if let Some(list) = components.controllers.as_deref().or(has_nodes.then_some("*")) {
        let key = flag(arguments, "service-account-signing-key-file");
        let mut command = ["trireme-controllers", "--secure-port=0", "--leader-elect=false"].map(String::from).to_vec();
        // It removes the taint that every new node has.
        let required = if has_nodes { ",nodelifecycle" } else { "" };
        command.push(format!("--controllers={list}{required}"));
        command.extend(key.map(|key| format!("--service-account-private-key-file={key}")));
        commands.push(command);
    }
    if components.scheduler || has_nodes {
        commands.push(vec!["trireme-scheduler".to_owned(), "--secure-port=0".to_owned()]);
    }
    commands.extend(has_nodes.then(|| vec!["nodes".to_owned(), components.nodes.to_string()]));
    commands
}

/// envtest always writes `--name=value`.
fn flag<'a>(arguments: &'a [OsString], name: &str) -> Option<&'a str> {
    let prefix = format!("--{name}=");
    arguments.iter().rev().find_map(|argument| argument.to_str()?.strip_prefix(&prefix))
}

/// Returns a token file, with the test's own tokens too, and a kubeconfig. envtest deletes their directory.
fn write_credentials(arguments: &[OsString]) -> anyhow::Result<(PathBuf, PathBuf)> {
    let required = |name| flag(arguments, name).with_context(|| format!("--{name}=VALUE is required"));
    let dir = Path::new(required("cert-dir")?);
    let write = |name: &str, text: String| {
        let mut file = tempfile::NamedTempFile::new_in(dir).with_context(|| dir.display().to_string())?;
        file.write_all(text.as_bytes())?;
        file.persist(dir.join(name))?;
        anyhow::Ok(dir.join(name))
    };
    let read = |path| fs::read_to_string(path).with_context(|| format!("--token-auth-file: {path}"));
    let others = flag(arguments, "token-auth-file").map(read).transpose()?.unwrap_or_default();
    let token = format!("{:032x}", rand::random::<u128>());
    let host = flag(arguments, "bind-address").and_then(|address| address.parse::<IpAddr>().ok());
    let host = host.filter(|host| !host.is_unspecified()).unwrap_or(Ipv4Addr::LOCALHOST.into());
    let address = SocketAddr::new(host, required("secure-port")?.parse().context("--secure-port")?);
    // envtest keeps its CA in memory.
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "envtest",
        "clusters": [{"name": "envtest", "cluster": {"server": format!("https://{address}"), "insecure-skip-tls-verify": true}}],
        "users": [{"name": "envtest", "user": {"token": token}}],
        "contexts": [{"name": "envtest", "context": {"cluster": "envtest", "user": "envtest"}}],
    });
    let tokens = format!("{token},trireme:envtest,trireme:envtest,system:masters\n{others}");
    Ok((write("trireme-tokens.csv", tokens)?, write("trireme.kubeconfig", kubeconfig.to_string())?))
}

pub(crate) fn run_companion(Companion { parent, kubeconfig, command }: &Companion) -> anyhow::Result<()> {
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    ensure!(std::os::unix::process::parent_id() == *parent, "the API server has exited");
    let _already_installed = rustls::crypto::ring::default_provider().install_default();
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (file, options) = (Kubeconfig::read_from(kubeconfig)?, KubeConfigOptions::default());
        let mut config = kube::Config::from_custom_kubeconfig(file, &options).await?;
        config.proxy_url = None;
        let client = kube::Client::try_from(config)?;
        while client.request_text(http::Request::get("/readyz").body(Vec::new())?).await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        match command.as_slice() {
            [name, count] if name == "nodes" => nodes::simulate(client, count.parse()?).await,
            _ => {
                let mut service = Command::new(multicall::current_binary()?);
                service.arg0(&command[0]).args(&command[1..]).arg("--kubeconfig").arg(kubeconfig);
                Err(service.exec().into())
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_add_the_controller_that_makes_them_schedulable() {
        let components = Components { controllers: Some("deployment".to_owned()), scheduler: false, nodes: 1 };
        assert!(plan(&components, &[])[0].contains(&"--controllers=deployment,nodelifecycle".to_owned()));
    }

    #[test]
    fn a_tests_own_tokens_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("own.csv"), "secret,ann,1\n").unwrap();
        let dir = dir.path().display();
        let flags = [format!("--cert-dir={dir}"), format!("--token-auth-file={dir}/own.csv"), "--secure-port=1".into()];
        let (tokens, _) = write_credentials(&flags.map(OsString::from)).unwrap();
        assert!(fs::read_to_string(tokens).unwrap().ends_with("system:masters\nsecret,ann,1\n"));
    }
}
