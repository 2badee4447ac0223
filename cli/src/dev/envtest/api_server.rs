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
    process::ExitCode,
};

use anyhow::Context as _;
use serde_json::json;
use trireme_machine::{binaries, multicall};

use super::{COMPONENTS_FILE, UNUSED_FILE};
use crate::{
    dev::control_plane::{Components, Endpoint, Port, companion},
    ui::terminal,
};

/// Through any other link of that name, this is the plain API server.
pub(crate) fn main() -> ExitCode {
    let arguments = Vec::from_iter(env::args_os());
    let file = Path::new(&arguments[0]).with_file_name(COMPONENTS_FILE);
    if !file.is_absolute() || !file.exists() || arguments.iter().any(|argument| argument == "--help") {
        return trireme_apiserver::main();
    }
    let _already_used = fs::remove_file(file.with_file_name(UNUSED_FILE));
    terminal::exit_code(start(&file, &arguments[1..]))
}

fn start(file: &Path, arguments: &[OsString]) -> anyhow::Result<()> {
    let components: Components =
        serde_json::from_slice(&fs::read(file)?).with_context(|| file.display().to_string())?;
    let mut server = binaries::plain_command(multicall::current_binary()?);
    server.arg0("trireme-apiserver").arg("--resources-port=0").args(components.server_flags());
    // No Pod runs, so an offline machine needs no address for the `kubernetes` Service.
    let address = |name| flag(arguments, name).and_then(|address| address.parse().ok());
    let bound = address("bind-address").unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    if trireme_service::reachable_address(address("advertise-address"), bound).is_none() {
        server.arg("--endpoint-reconciler-type=none");
    }
    server.args(arguments);
    let reserved = Port::reserve()?;
    if !components.is_empty() {
        let (tokens, kubeconfig) = write_credentials(arguments)?;
        let chosen = flag(arguments, "resources-port").and_then(|port| port.parse().ok()).filter(|port| *port != 0);
        let port = chosen.unwrap_or(reserved.number);
        server.arg(format!("--resources-port={port}")).arg("--token-auth-file").arg(tokens);
        let serving =
            flag(arguments, "tls-cert-file").map_or_else(|| kubeconfig.with_file_name("apiserver.crt"), PathBuf::from);
        let endpoint = Endpoint {
            resources: SocketAddr::new(host(arguments), port),
            signing_key: flag(arguments, "service-account-signing-key-file").map(Path::new),
            root_ca: Some(&serving),
        };
        for command in components.commands(&endpoint) {
            companion::command(Some(&kubeconfig), &command)?.spawn()?;
        }
        reserved.keep_across_exec()?;
    }
    Err(server.exec().into())
}

/// The last value of a flag. Go's envtest writes `--name=value`, and Java's two words.
fn flag<'a>(arguments: &'a [OsString], name: &str) -> Option<&'a str> {
    let value_at = |index: usize| match arguments[index].to_str()?.strip_prefix("--")?.strip_prefix(name)? {
        "" => arguments.get(index + 1)?.to_str(),
        rest => rest.strip_prefix('='),
    };
    (0..arguments.len()).rev().find_map(value_at)
}

/// The address at which this machine reaches the API server.
fn host(arguments: &[OsString]) -> IpAddr {
    let bound = flag(arguments, "bind-address").and_then(|address| address.parse::<IpAddr>().ok());
    bound.filter(|host| !host.is_unspecified()).unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// Returns a token file, with the test's own tokens too, and a kubeconfig. envtest deletes their directory.
fn write_credentials(arguments: &[OsString]) -> anyhow::Result<(PathBuf, PathBuf)> {
    let required = |name| flag(arguments, name).with_context(|| format!("--{name} is required"));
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
    let address = SocketAddr::new(host(arguments), required("secure-port")?.parse().context("--secure-port")?);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_be_a_word_of_its_own() {
        let arguments =
            ["--cert-dir", "a", "--cert-dir-other=b", "--secure-port=1", "--secure-port", "2"].map(OsString::from);
        assert_eq!(
            ["cert-dir", "secure-port", "absent"].map(|name| flag(&arguments, name)),
            [Some("a"), Some("2"), None]
        );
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
