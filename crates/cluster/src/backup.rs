//! The section `backup` of the specification.

use std::{fmt, path::PathBuf};

use anyhow::ensure;
use jiff::{Timestamp, tz::TimeZone};
use serde::{Deserialize, Deserializer, Serialize, de};
use trireme_machinery::{cron::Schedule, time};

const DEFAULT_KEEP: u16 = 5;
const MAX_KEEP: u16 = 10_000;
const DEFAULT_REGION: &str = "us-east-1";

/// Scheduled backups. Each machine of the control plane takes its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Backup {
    /// When to take a backup, as in a CronJob, such as `0 */12 * * *` or `@daily`. It is in UTC, unless it starts with a
    /// zone such as `CRON_TZ=Europe/Paris`. Without a schedule, no backups are taken.
    #[serde(deserialize_with = "schedule", skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The absolute path of a directory, or `s3://BUCKET/PREFIX`. The default is `data/backups` in the state directory.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<Destination>,
    /// How many of its latest backups each machine retains. The default is 5.
    #[cfg_attr(test, schemars(range(min = 1, max = MAX_KEEP)))]
    #[serde(deserialize_with = "keep", skip_serializing_if = "Option::is_none")]
    pub keep: Option<u16>,
    /// The absolute path of a file with the passphrase. Without one, backups are not encrypted.
    #[serde(deserialize_with = "absolute_path", skip_serializing_if = "Option::is_none")]
    pub passphrase_file: Option<PathBuf>,
    /// Whether backups include the machine's `local-path` volumes. By default they do not.
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: bool,
    /// Whether backups include the recorder's history, which must be in SQLite. By default they do not.
    #[serde(skip_serializing_if = "is_default")]
    pub history: bool,
    /// The server of an `s3://` destination.
    #[serde(skip_serializing_if = "is_default")]
    pub s3: S3,
}

/// How to reach an S3-compatible server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct S3 {
    /// The server's URL without the bucket, such as `https://s3.eu-west-1.amazonaws.com`. It has no default.
    #[serde(deserialize_with = "endpoint", skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The bucket's region. The default is `us-east-1`.
    #[serde(deserialize_with = "region", skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The absolute path of a file in the format of `~/.aws/credentials`. Its profile `default` is used.
    #[serde(deserialize_with = "absolute_path", skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
    /// The absolute path of a PEM file with the server's CA. By default, the system's CAs are trusted.
    #[serde(deserialize_with = "absolute_path", skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

/// Where backups are stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Destination {
    /// A directory of each machine.
    Directory(PathBuf),
    /// A bucket of an S3-compatible server.
    Bucket {
        /// The bucket's name.
        name: String,
        /// The directory within it, without slashes at its ends. It may be empty.
        prefix: String,
    },
}

// === impl Backup ===

impl Backup {
    /// The first scheduled time after `after`.
    #[must_use]
    pub fn next_time(&self, after: Timestamp) -> Option<Timestamp> {
        next_time(self.schedule.as_deref()?, after)
    }

    /// How many backups a machine retains.
    #[must_use]
    pub fn retained(&self) -> usize {
        self.keep.unwrap_or(DEFAULT_KEEP).into()
    }

    /// Checks the rules that involve several fields.
    pub(crate) fn validate(&self) -> anyhow::Result<()> {
        ensure!(
            !matches!(self.destination, Some(Destination::Bucket { .. }))
                || self.s3.endpoint.is_some() && self.s3.credentials_file.is_some(),
            "backup.destination: an s3:// URL needs backup.s3.endpoint and backup.s3.credentialsFile"
        );
        Ok(())
    }
}

impl S3 {
    /// The region for which requests are signed.
    #[must_use]
    pub fn signing_region(&self) -> &str {
        self.region.as_deref().unwrap_or(DEFAULT_REGION)
    }
}

// === impl Destination ===

impl TryFrom<String> for Destination {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.starts_with('/') {
            return Ok(Self::Directory(text.into()));
        }
        let location = text.strip_prefix("s3://").ok_or("expected an absolute path, or s3://BUCKET/PREFIX")?;
        let location = location.trim_end_matches('/');
        if !location.split('/').all(is_plain_name) {
            return Err("expected s3://BUCKET/PREFIX, with only letters, digits, `.`, `_` and `-` between the slashes");
        }
        let (name, prefix) = location.split_once('/').unwrap_or((location, ""));
        Ok(Self::Bucket { name: name.to_owned(), prefix: prefix.to_owned() })
    }
}

impl From<Destination> for String {
    fn from(destination: Destination) -> Self {
        destination.to_string()
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Bucket { name, prefix } if prefix.is_empty() => write!(f, "s3://{name}"),
            Self::Bucket { name, prefix } => write!(f, "s3://{name}/{prefix}"),
        }
    }
}

/// A field that has its default is not stored, because the previous release rejects a field that it does not know.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn is_plain_name(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn next_time(schedule: &str, after: Timestamp) -> Option<Timestamp> {
    let schedule = Schedule::parse(schedule).ok()?;
    let zone = schedule.zone.as_deref().map_or(Some(TimeZone::UTC), time::zone)?;
    schedule.next(after, &zone)
}

/// An optional string that passes a check.
fn checked<'de, D: Deserializer<'de>>(
    input: D,
    is_valid: fn(&str) -> bool,
    expected: &str,
) -> Result<Option<String>, D::Error> {
    match Option::<String>::deserialize(input)? {
        Some(text) if !is_valid(&text) => Err(de::Error::custom(format!("expected {expected}"))),
        text => Ok(text),
    }
}

fn schedule<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let expected = "a cron schedule of five fields with dates that exist, such as `0 */12 * * *`, or `@daily`";
    checked(input, |text| next_time(text, Timestamp::UNIX_EPOCH).is_some(), expected)
}

fn absolute_path<'de, D: Deserializer<'de>>(input: D) -> Result<Option<PathBuf>, D::Error> {
    Ok(checked(input, |text| text.starts_with('/'), "an absolute path")?.map(PathBuf::from))
}

fn endpoint<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let is_valid = |text: &str| crate::spec::parse_otlp_endpoint(text).is_ok() && !text.contains(['@', '?', '#']);
    checked(input, is_valid, "an https or http URL without credentials, such as https://s3.example:9000")
}

fn region<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    checked(input, is_plain_name, "the name of a region, such as eu-west-1")
}

fn keep<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u16>, D::Error> {
    let count = Option::<u16>::deserialize(input).ok();
    let count = count.filter(|count| count.is_none_or(|count| (1..=MAX_KEEP).contains(&count)));
    count.ok_or_else(|| de::Error::custom(format!("expected an integer from 1 to {MAX_KEEP}")))
}

#[cfg(test)]
mod tests {
    use crate::Spec;

    fn parse(fields: &str) -> Result<Spec, String> {
        let spec = Spec::parse(&format!("{{version: 1, backup: {{{fields}}}}}"));
        spec.and_then(|spec| spec.resolve(None)).map_err(|error| error.to_string())
    }

    #[test]
    fn only_the_fields_that_are_set_are_stored() {
        let stored = |fields| serde_json::to_value(parse(fields).unwrap()).unwrap();
        assert!(stored("volumes: false, s3: {}").get("backup").is_none());
        assert_eq!(stored("schedule: '@daily'")["backup"], serde_json::json!({"schedule": "@daily"}));
        let fields = "destination: 's3://b/a/c/', s3: {endpoint: 'https://s3.example', credentialsFile: /key}";
        assert_eq!(stored(fields)["backup"]["destination"], "s3://b/a/c");
        assert_eq!(Spec::parse(&stored(fields).to_string()).unwrap(), parse(fields).unwrap());
    }

    #[test]
    fn a_schedule_is_in_utc_unless_it_names_a_zone() {
        let next = |fields| parse(fields).unwrap().backup.next_time("2026-07-01T00:00:00Z".parse().unwrap());
        assert_eq!(next("schedule: '0 3 * * *'").unwrap().to_string(), "2026-07-01T03:00:00Z");
        assert_eq!(next("schedule: 'CRON_TZ=Europe/Paris 0 3 * * *'").unwrap().to_string(), "2026-07-01T01:00:00Z");
        assert_eq!(next(""), None);
    }

    #[test]
    fn a_mistake_is_reported_with_its_field_and_without_its_value() {
        for (fields, expected) in [
            ("schedule: '0 0 * *'", "backup.schedule: expected"),
            ("schedule: '0 0 30 2 *'", "backup.schedule: expected"),
            ("schedule: 'CRON_TZ=Mars/Olympus 0 0 * * *'", "backup.schedule: expected"),
            ("keep: 0", "backup.keep: expected an integer from 1"),
            ("passphraseFile: s3cret", "backup.passphraseFile: expected an absolute path"),
            ("s3: {credentialsFile: key}", "backup.s3.credentialsFile: expected an absolute path"),
            ("s3: {caFile: ca.crt}", "backup.s3.caFile: expected an absolute path"),
            ("destination: backups", "backup.destination: expected an absolute path"),
            ("destination: 'gs://bucket'", "backup.destination: expected"),
            ("destination: 's3://'", "backup.destination: expected"),
            ("destination: 's3://bucket/../other'", "backup.destination: expected"),
            ("destination: 's3://key:s3cret@bucket'", "backup.destination: expected"),
            ("s3: {endpoint: 's3.example:9000'}", "backup.s3.endpoint: expected"),
            ("s3: {endpoint: 'https://key:s3cret@s3.example'}", "backup.s3.endpoint: expected"),
            ("s3: {region: 'eu west'}", "backup.s3.region: expected"),
            ("destination: 's3://bucket', s3: {credentialsFile: /key}", "needs backup.s3.endpoint"),
            ("destination: 's3://bucket', s3: {endpoint: 'https://s3.example'}", "backup.s3.credentialsFile"),
        ] {
            let error = parse(fields).unwrap_err();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{fields}: {error}");
        }
    }
}
