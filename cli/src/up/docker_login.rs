//! `--docker-login`: copies the user's registry logins to a file that the kubelets read.
//!
//! A kubelet cannot ask a credential helper, which needs the user's session. So `up` asks, and stores the results.

use std::{
    collections::BTreeMap,
    env, fs,
    io::Write as _,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, anyhow, ensure};
use serde::{Deserialize, Serialize};
use serde_json::json;
use trireme_cluster::{Spec, spec::DOCKER_LOGIN_FILE};
use trireme_lifecycle::converge::Selection;
use trireme_machine::{
    binaries, host,
    state::{self, StateDir},
};

use crate::ui::{sudo, terminal};

/// The user name with which a helper marks an identity token, which no kubelet can use.
const TOKEN_USER: &str = "<token>";

/// What a start does with the stored logins.
pub(crate) enum DockerLogin {
    Store(BTreeMap<String, Login>),
    Remove,
    Keep,
}

/// An entry of `auths` in Docker's configuration. A helper prints the same with other names.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Login {
    auth: String,
    #[serde(alias = "Username")]
    username: String,
    #[serde(alias = "Secret")]
    password: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DockerConfig {
    auths: BTreeMap<String, Login>,
    creds_store: Option<String>,
    cred_helpers: BTreeMap<String, String>,
}

impl DockerLogin {
    /// Reads the user's logins if the specification asks for them. It changes nothing.
    pub(crate) fn read(spec: &Spec, selection: &Selection) -> anyhow::Result<Self> {
        // Without root, the command outside the namespaces has dealt with them.
        if host::rootless::is_inside() || !selection.is_complete {
            return Ok(Self::Keep);
        }
        if !spec.docker_login {
            return Ok(Self::Remove);
        }

        let logins = read_logins(&config_file()?, ask_helper).context("--docker-login")?;
        if logins.is_empty() {
            eprintln!("warning: --docker-login has found no login; run `docker login`, and then `up` again");
        }
        Ok(Self::Store(logins))
    }

    pub(crate) fn store(&self, state: &StateDir) -> anyhow::Result<()> {
        let file = state.root().join(DOCKER_LOGIN_FILE);
        match self {
            Self::Store(logins) => state::write_private(&file, json!({"auths": logins}).to_string().as_bytes()),
            Self::Remove => state::if_exists(&file, fs::remove_file).map(drop),
            Self::Keep => Ok(()),
        }
    }
}

fn config_file() -> anyhow::Result<PathBuf> {
    if let Some(directory) = env::var_os("DOCKER_CONFIG").filter(|directory| !directory.is_empty()) {
        return Ok(Path::new(&directory).join("config.json"));
    }
    let home = sudo::invoking_user().map(|user| user.dir).or_else(env::home_dir);
    Ok(home.context("there is no home directory; set DOCKER_CONFIG")?.join(".docker/config.json"))
}

/// The login of each registry. `ask` gets the names of a helper and of a registry. Its failure is only a warning, since
/// a helper is often configured for registries to which the user is not logged in.
fn read_logins(
    file: &Path,
    ask: impl Fn(&str, &str) -> anyhow::Result<Login>,
) -> anyhow::Result<BTreeMap<String, Login>> {
    let contents = state::if_exists(file, fs::read)?;
    let contents = contents.with_context(|| format!("{} does not exist; run `docker login` first", file.display()))?;
    // The parser's message may quote a password.
    let config = serde_json::from_slice::<DockerConfig>(&contents);
    let config = config.map_err(|error| anyhow!("{} is invalid at line {}", file.display(), error.line()))?;

    let mut entries = config.auths;
    for registry in config.cred_helpers.keys() {
        entries.entry(registry.clone()).or_default();
    }
    // Docker Desktop stores the tokens of its own session as if they were registries.
    entries.retain(|registry, _| !registry.ends_with("/access-token") && !registry.ends_with("/refresh-token"));

    let mut logins = BTreeMap::new();
    for (registry, entry) in entries {
        let helper = config.cred_helpers.get(&registry).or(config.creds_store.as_ref());
        let login = match helper.filter(|helper| !helper.is_empty()) {
            Some(helper) => ask(helper, &registry),
            None => Ok(entry),
        };
        match login.and_then(usable) {
            Ok(login) => drop(logins.insert(registry, login)),
            Err(error) => eprintln!("warning: {}", terminal::sanitize(&format!("no login for {registry}: {error:#}"))),
        }
    }
    Ok(logins)
}

fn usable(login: Login) -> anyhow::Result<Login> {
    ensure!(login.username != TOKEN_USER, "it is an identity token, but a node needs a password");
    ensure!(!login.auth.is_empty() || !login.username.is_empty(), "its entry is empty");
    Ok(login)
}

/// Its output is never shown, since it may contain the secret.
fn ask_helper(helper: &str, registry: &str) -> anyhow::Result<Login> {
    let program = format!("docker-credential-{helper}");
    let mut command = as_user(&program);
    command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().with_context(|| format!("cannot run {program}"))?;

    // A helper that fails may not read its input.
    let written = child.stdin.take().context("no standard input")?.write_all(registry.as_bytes());
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "`{program} get` has failed ({})", output.status);
    written?;

    serde_json::from_slice(&output.stdout).map_err(|_| anyhow!("`{program} get` has printed no login"))
}

/// A command that runs as the person who typed this one. sudo has dropped the variables that lead to their keychain.
fn as_user(program: &str) -> Command {
    let mut command = binaries::command(program);
    let Some(user) = sudo::invoking_user() else { return command };

    let mut path = binaries::search_path();
    for directory in [".local/bin", "bin"] {
        path.push(":");
        path.push(user.dir.join(directory));
    }

    let runtime_dir = format!("/run/user/{}", user.uid);
    command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
    command.env("HOME", &user.dir).env("USER", &user.name).env("PATH", path);
    command.env("DBUS_SESSION_BUS_ADDRESS", format!("unix:path={runtime_dir}/bus")).env("XDG_RUNTIME_DIR", runtime_dir);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(config: &str) -> anyhow::Result<Vec<String>> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, config)?;
        let logins = read_logins(file.path(), |helper, registry| {
            ensure!(helper != "broken", "not logged in");
            let user = if helper == "oauth" { TOKEN_USER } else { helper };
            Ok(serde_json::from_value(json!({"ServerURL": registry, "Username": user, "Secret": "pw"}))?)
        })?;
        Ok(logins.iter().map(|(registry, login)| format!("{registry} {}{}", login.auth, login.username)).collect())
    }

    #[test]
    fn a_registrys_own_helper_comes_before_the_store_and_the_file() {
        assert_eq!(read(r#"{"auths": {"a": {"auth": "YTpi"}, "empty": {}}}"#).unwrap(), ["a YTpi"]);

        let config = json!({
            "auths": {"a": {}, "b": {}, "https://index.docker.io/v1/refresh-token": {}},
            "credsStore": "store",
            "credHelpers": {"b": "own", "c": "own", "d": "broken", "e": "oauth"},
        });
        assert_eq!(read(&config.to_string()).unwrap(), ["a store", "b own", "c own"]);
    }

    #[test]
    fn a_missing_or_invalid_file_is_refused_without_quoting_it() {
        let error = read(r#"{"auths": {"a": "me:s3cret"}}"#).unwrap_err().to_string();
        assert!(error.contains("invalid at line 1") && !error.contains("s3cret"), "{error}");

        let error = read_logins("/absent/config.json".as_ref(), ask_helper).err().unwrap();
        assert!(error.to_string().contains("run `docker login` first"), "{error}");
    }
}
