//! Flags that the user sets for a service: `--set controllers.node-monitor-grace-period=20s`.

use std::str::FromStr;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use crate::{Process, service_name};

/// A flag set for a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct Setting {
    /// The component's name.
    pub service: String,
    /// The flag, without dashes.
    pub flag: String,
    /// Its value, which may be a secret.
    pub value: String,
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let usage = || "expected SERVICE.FLAG=VALUE, such as controllers.node-monitor-grace-period=20s".to_owned();
        let (name, value) = text.split_once('=').ok_or_else(usage)?;
        let (service, flag) = name.split_once('.').ok_or_else(usage)?;
        if service.is_empty() || flag.is_empty() {
            return Err(usage());
        }
        if flag.trim_start_matches('-') == "claim-duration" {
            return Err("the flag claim-duration is now named lease-duration".to_owned());
        }
        Ok(Self { service: service.to_owned(), flag: flag.trim_start_matches('-').to_owned(), value: value.to_owned() })
    }
}

/// Reads a setting of a stored specification.
impl TryFrom<String> for Setting {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        rename_stored_flags(&text).parse()
    }
}

impl From<Setting> for String {
    fn from(Setting { service, flag, value }: Setting) -> Self {
        format!("{service}.{flag}={value}")
    }
}

/// Gives the flags in stored text their current names. Releases up to 0.1.5 have stored an alias of `--lease-duration`.
pub fn rename_stored_flags(text: &str) -> String {
    let text = text.replace("controllers.claim-duration", "controllers.lease-duration");
    text.replace("scheduler.claim-duration", "scheduler.lease-duration")
}

/// Sets each flag in every process of its service, replacing any previous value.
pub(crate) fn apply(settings: &[Setting], processes: &mut [Process]) -> anyhow::Result<()> {
    for Setting { service, flag, value } in settings {
        let is_started = processes.iter().any(|process| service_name(&process.name) == service);
        ensure!(is_started, "--set {service}.{flag}: no service named {service} is started");
        let prefix = format!("--{flag}=");
        for process in processes.iter_mut().filter(|process| service_name(&process.name) == service) {
            process.arguments.retain(|argument| !argument.starts_with(&prefix));
            process.arguments.push(format!("{prefix}{value}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReadinessCheck;

    fn process(name: &str, argument: &str) -> Process {
        Process::new(name, "/bin/true", &[argument, "--leader-elect=true"], ReadinessCheck::Tcp(1))
    }

    #[test]
    fn a_setting_overrides_the_flag_in_every_process_of_its_service() {
        let mut processes = ["controllers", "controllers-2", "network"].map(|name| process(name, "--grace=40s"));
        apply(&["controllers.grace=20s".parse().unwrap()], &mut processes).unwrap();
        let [first, second, other] = processes.map(|process| process.arguments);
        assert_eq!(first, ["--leader-elect=true", "--grace=20s"]);
        assert_eq!(second, first);
        assert_eq!(other, ["--grace=40s", "--leader-elect=true"]);
    }

    #[test]
    fn a_stored_flag_that_was_renamed_gets_its_new_name() {
        let stored: Setting = serde_json::from_str(r#""scheduler.claim-duration=30s""#).unwrap();
        assert_eq!(String::from(stored), "scheduler.lease-duration=30s");
        assert!("scheduler.claim-duration=30s".parse::<Setting>().unwrap_err().contains("lease-duration"));
    }

    #[test]
    fn a_service_that_is_not_started_is_rejected_by_name() {
        let result = apply(&["kublet.max-pods=50".parse().unwrap()], &mut [process("kubelet", "")]);
        assert_eq!(result.unwrap_err().to_string(), "--set kublet.max-pods: no service named kublet is started");
    }

    #[test]
    fn a_setting_without_service_or_value_is_rejected() {
        for text in ["controllers", "controllers.x", "x=1", ".x=1", "controllers.=1"] {
            assert!(text.parse::<Setting>().is_err(), "{text}");
        }
    }
}
