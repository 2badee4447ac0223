//! The location of a database. Errors and log lines from this module never contain a password.

use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, fs};

use anyhow::{Context as _, bail, ensure};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use url::Url;

const PATH_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');
/// The libpq parameters that sqlx implements. It would only log others, with their values.
const POSTGRES_PARAMETERS: [&str; 11] = [
    "application_name",
    "dbname",
    "host",
    "hostaddr",
    "options",
    "port",
    "sslcert",
    "sslkey",
    "sslmode",
    "sslrootcert",
    "user",
];

/// The flags that select a database.
#[derive(clap::Args, Clone, Default)]
pub struct DatabaseArgs {
    /// Database: sqlite:PATH or postgres://USER@HOST/DATABASE
    // Parsed later, because clap would print a value that it rejects.
    #[arg(long, value_name = "URL", env = "TRIREME_DATABASE_URL", hide_env_values = true)]
    pub database_url: Option<String>,
    /// File that holds the PostgreSQL password
    #[arg(long, value_name = "FILE")]
    pub database_password_file: Option<PathBuf>,
}

impl DatabaseArgs {
    pub(crate) fn location(&self) -> anyhow::Result<Location> {
        let url = self.database_url.as_ref().context("--database-url is required")?;
        let location: Location = url.parse().context("invalid --database-url")?;
        let Some(file) = &self.database_password_file else { return Ok(location) };
        let password = fs::read_to_string(file).with_context(|| format!("failed to read {}", file.display()))?;
        location.with_password(password.trim_end_matches(['\r', '\n'])).context("invalid --database-password-file")
    }
}

impl fmt::Debug for DatabaseArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DatabaseArgs").finish_non_exhaustive()
    }
}

/// The supported databases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// A local file.
    Sqlite,
    /// A PostgreSQL server.
    Postgres,
}

/// A validated database URL. It is displayed without its password.
#[derive(Clone, PartialEq, Eq)]
pub struct Location(Url);

impl Location {
    /// The SQLite database in this file.
    ///
    /// # Errors
    /// The path is empty, or the working directory does not exist.
    pub fn sqlite(file: &Path) -> anyhow::Result<Self> {
        let file = std::path::absolute(file).context("invalid path of the SQLite file")?;
        Ok(Self(format!("sqlite://{}", percent_encode(file.as_os_str().as_bytes(), PATH_ESCAPES)).parse()?))
    }

    /// Which database this is.
    #[must_use]
    pub fn dialect(&self) -> Dialect {
        if self.0.scheme() == "sqlite" { Dialect::Sqlite } else { Dialect::Postgres }
    }

    /// The password in the URL.
    #[must_use]
    pub fn password(&self) -> Option<String> {
        self.0.password().map(|password| percent_decode_str(password).decode_utf8_lossy().into_owned())
    }

    pub(crate) fn url(&self) -> &Url {
        &self.0
    }

    fn with_password(mut self, password: &str) -> anyhow::Result<Self> {
        ensure!(self.dialect() == Dialect::Postgres, "SQLite takes no password");
        let password = percent_encode(password.as_bytes(), NON_ALPHANUMERIC).to_string();
        ensure!(self.0.set_password(Some(&password)).is_ok(), "a URL with a password needs a host");
        Ok(self)
    }

    /// Creates the SQLite file with mode 0600 if it is missing. SQLite gives its journal the same mode.
    pub(crate) fn create_file(&self) -> anyhow::Result<()> {
        if self.dialect() != Dialect::Sqlite {
            return Ok(());
        }
        let file = PathBuf::from(&*percent_decode_str(self.0.path()).decode_utf8()?);
        // Closing a file releases every POSIX lock that the process has on it, so never open one that may be in use.
        let create = || fs::File::options().create_new(true).write(true).mode(0o600).open(&file).map(drop);
        match file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| create()) {
            Err(_) if file.is_file() => Ok(()),
            result => result.with_context(|| format!("failed to create {}", file.display())),
        }
    }
}

impl FromStr for Location {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        if let Some(path) = text.strip_prefix("sqlite://").or_else(|| text.strip_prefix("sqlite:")) {
            ensure!(!path.contains('?'), "a SQLite URL takes no parameters; write a ? in the path as %3F");
            ensure!(path != ":memory:", "an in-memory database would lose its data at every restart");
            return Self::sqlite(Path::new(&*percent_decode_str(path).decode_utf8()?));
        }
        if !text.starts_with("postgres://") && !text.starts_with("postgresql://") {
            bail!("expected sqlite:PATH or postgres://USER@HOST/DATABASE");
        }
        let url: Url = text.parse().context("not a URL; special characters in a password must be percent-encoded")?;
        ensure!(url.fragment().is_none(), "a # in the URL must be written as %23");
        ensure!(
            url.query_pairs().all(|(name, _)| POSTGRES_PARAMETERS.contains(&&*name)),
            "the supported parameters are {}; a password goes before the host, as USER:PASSWORD@HOST",
            POSTGRES_PARAMETERS.join(", ")
        );
        Ok(Self(url))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut url = self.0.clone();
        let _has_no_host = url.set_password(None);
        url.fmt(f)
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_used_but_never_printed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "s3cret/@%41\n").unwrap();
        let args = DatabaseArgs {
            database_url: Some("postgres://me:s3cret@db/history?sslmode=require".to_owned()),
            database_password_file: Some(file.path().to_owned()),
        };
        let location = args.location().unwrap();
        assert_eq!(location.password().as_deref(), Some("s3cret/@%41"));
        assert_eq!(location.to_string(), "postgres://me@db/history?sslmode=require");
        assert!(!format!("{args:?} {location:?}").contains("s3cret"));
    }

    #[test]
    fn invalid_urls_are_rejected_without_being_quoted() {
        for url in [
            "",
            "mysql://me:s3cret@db/history",
            "host=db password=s3cret",
            "postgres://me:s3cret/x@db/history",
            "postgres://me:1#s3cret@db/history",
            "postgres://db/history?password=s3cret",
            "postgres://db/history?pasword=s3cret",
            "sqlite:",
            "sqlite::memory:",
            "sqlite:a.db?mode=ro",
        ] {
            let error = url.parse::<Location>().unwrap_err();
            assert!(!format!("{error:#}").contains("s3cret"), "{url}: {error:#}");
        }
    }

    #[test]
    fn a_sqlite_location_round_trips_as_text() {
        let location = Location::sqlite(Path::new("/var/my state/100%?.db")).unwrap();
        assert_eq!(location.to_string().parse::<Location>().unwrap(), location);
        assert_eq!("sqlite:/a/b.db".parse::<Location>().unwrap(), "sqlite:///a/b.db".parse().unwrap());
    }
}
