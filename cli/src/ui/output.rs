//! The `-o` flag of the troubleshooting commands.

use serde::Serialize;
use trireme_machinery::codec::yaml;

use super::terminal;

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text.
    Text,
    /// JSON.
    Json,
    /// YAML, with the fields of JSON.
    Yaml,
}

impl Output {
    /// Prints JSON if that was chosen, and YAML otherwise.
    pub(crate) fn print(self, value: &impl Serialize) -> anyhow::Result<()> {
        match self {
            Self::Json => terminal::line(serde_json::to_string_pretty(value)?),
            _ => terminal::line(terminal::sanitize(yaml::write(&serde_json::to_value(value)?).trim_end_matches('\n'))),
        }
    }
}
