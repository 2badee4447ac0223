//! The databases of the cloud-controller and the recorder: a SQLite file each, or the server that `--database-url`
//! names.
//!
//! The choice is saved in the state directory, so that an `up` without the flag does not start over with empty
//! databases.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use trireme_database::Location;
use trireme_machine::state::{self, StateDir};

/// The value of `--database-url` that returns to the default.
const SQLITE: &str = "sqlite";

/// A validated `--database-url`.
#[derive(Debug)]
pub enum Backend {
    /// A file for each service.
    Sqlite,
    /// A server.
    Postgres(Location),
}

impl Backend {
    /// Parses the value of `--database-url`.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        if text == SQLITE {
            return Ok(Self::Sqlite);
        }
        ensure!(text.starts_with("postgres"), "--database-url must be postgres://USER@HOST/DATABASE or {SQLITE}");
        text.parse().map(Self::Postgres).context("invalid --database-url")
    }

    /// Saves the choice. The password goes into a file of its own, which keeps it out of the services' command lines.
    pub(super) fn save(&self, state: &StateDir) -> anyhow::Result<()> {
        let files = Files::new(state);
        let directory = &files.directory;
        match self {
            Self::Sqlite => {
                for file in [&files.url, &files.password] {
                    state::if_exists(file, fs::remove_file)?;
                }
                // The user may have put the server's CA there.
                let _not_empty = fs::remove_dir(directory);
                Ok(())
            }
            Self::Postgres(location) => {
                fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
                fs::set_permissions(directory, fs::Permissions::from_mode(0o700))?;
                match location.password() {
                    Some(password) => state::write_atomically(&files.password, password.as_bytes())?,
                    None if files.password.exists() => fs::remove_file(&files.password)?,
                    None => {}
                }
                state::write_atomically(&files.url, location.to_string().as_bytes())
            }
        }
    }
}

/// The PostgreSQL database that all machines of a control plane use.
#[derive(Serialize, Deserialize)]
pub(crate) struct SharedDatabase {
    url: String,
    password: Option<String>,
}

impl SharedDatabase {
    /// `None` with SQLite.
    pub(crate) fn read(state: &StateDir) -> anyhow::Result<Option<Self>> {
        let files = Files::new(state);
        let read = |file: &PathBuf| state::if_exists(file, fs::read_to_string);
        let Some(url) = read(&files.url)? else { return Ok(None) };
        let host = url.parse::<http::Uri>().ok().and_then(|url| url.host().map(str::to_owned)).unwrap_or_default();
        let is_local = host.is_empty() || host == "localhost" || host == "[::1]" || host.starts_with("127.");
        ensure!(
            !is_local,
            "other machines cannot reach the database; give `trireme up --database-url` its public address"
        );
        Ok(Some(Self { url, password: read(&files.password)? }))
    }

    pub(crate) fn save(&self, state: &StateDir) -> anyhow::Result<()> {
        Backend::parse(&self.url)?.save(state)?;
        self.password
            .iter()
            .try_for_each(|password| state::write_atomically(&Files::new(state).password, password.as_bytes()))
    }
}

/// Requires `--database-url` again after a move or copy. Two clusters would corrupt each other's rows, and a copied
/// state directory cannot be distinguished from a moved one.
pub(super) fn confirm_after_relocation(state: &StateDir, choice: Option<&Backend>) -> anyhow::Result<()> {
    ensure!(
        choice.is_some() || !Files::new(state).url.exists(),
        "the state directory was moved or copied, and it uses a PostgreSQL database, which two clusters must not share; \
         pass --database-url again: the same URL after a move, and another one or `{SQLITE}` for a copy"
    );
    Ok(())
}

/// The flags that give a service its database.
pub(super) fn flags(state: &StateDir, service: &str) -> anyhow::Result<Vec<String>> {
    let Files { url, password, .. } = Files::new(state);
    let Some(url) = state::if_exists(&url, fs::read_to_string)? else {
        let file = state.data_dir(service).join(format!("{service}.db"));
        return Ok(vec![format!("--database-url={}", Location::sqlite(&file)?)]);
    };
    let mut flags = vec![format!("--database-url={url}")];
    flags.extend(password.exists().then(|| format!("--database-password-file={}", password.display())));
    Ok(flags)
}

struct Files {
    directory: PathBuf,
    url: PathBuf,
    password: PathBuf,
}

impl Files {
    fn new(state: &StateDir) -> Self {
        let directory = state.root().join("postgres");
        Self { url: directory.join("url"), password: directory.join("password"), directory }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choice_is_saved_and_the_password_stays_out_of_the_flags() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDir::open(directory.path()).unwrap();
        let choose = |url: &str| {
            Backend::parse(url).unwrap().save(&state).unwrap();
            flags(&state, "recorder").unwrap()
        };
        let default = flags(&state, "recorder").unwrap();
        assert!(default[0].starts_with("--database-url=sqlite:///") && default[0].ends_with("/recorder.db"));

        let with_password = choose("postgres://me:p%40ss@db/history");
        assert_eq!(with_password[0], "--database-url=postgres://me@db/history");
        let file = with_password[1].strip_prefix("--database-password-file=").unwrap();
        assert_eq!(fs::read_to_string(file).unwrap(), "p@ss");

        assert_eq!(choose("postgres://me@db/history"), ["--database-url=postgres://me@db/history"]);
        confirm_after_relocation(&state, None).unwrap_err();
        confirm_after_relocation(&state, Some(&Backend::Sqlite)).unwrap();
        assert_eq!(choose("sqlite"), default);
        confirm_after_relocation(&state, None).unwrap();
        assert!(Backend::parse("mysql://db").is_err());
    }
}
