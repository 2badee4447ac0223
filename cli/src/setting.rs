//! Flags that the user sets for a service: `--set controllers.node-monitor-grace-period=20s`.

use std::str::FromStr;

use anyhow::bail;

use crate::process::{Process, service_name};

/// A flag set for a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Setting {
    pub(crate) service: String,
    pub(crate) flag: String,
    pub(crate) value: String,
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
        let flag = flag.trim_start_matches('-').to_owned();
        let value = match value.starts_with("~/") {
            true => crate::tilde::expand(value.as_ref()).display().to_string(),
            false => value.to_owned(),
        };
        Ok(Self { service: service.to_owned(), flag, value })
    }
}

impl Setting {
    /// Sets the flag in a service's arguments, replacing any previous value.
    fn apply(&self, arguments: &mut Vec<String>) {
        let flag = format!("--{}=", self.flag);
        arguments.retain(|a| !a.starts_with(&flag));
        arguments.push(format!("{flag}{}", self.value));
    }
}

/// Applies the settings to every process of the services that they name.
///
/// # Errors
/// A setting names an unknown service.
pub(crate) fn apply(settings: &[Setting], processes: &mut [Process]) -> anyhow::Result<()> {
    for setting in settings {
        let mut matched = false;
        for process in processes.iter_mut().filter(|p| service_name(&p.name) == setting.service) {
            setting.apply(&mut process.arguments);
            matched = true;
        }
        if !matched {
            bail!("--set {}.{}: no service named {} is started", setting.service, setting.flag, setting.service);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::ReadinessCheck;

    fn process(name: &str, argument: &str) -> Process {
        Process {
            name: name.to_owned(),
            binary: "/bin/true".into(),
            arguments: vec![argument.to_owned(), "--leader-elect=true".to_owned()],
            environment: vec![],
            namespace: None,
            niceness: 0,
            ready: ReadinessCheck::Tcp(1),
        }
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
