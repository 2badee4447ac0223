//! The flags that all services share, flag files, and parsers for upstream's value formats.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser};
use trireme_telemetry::{LogFormat, Settings};

use crate::Error;

/// The flags that every service takes.
#[derive(Clone, Debug, Args)]
pub struct CommonArgs {
    /// YAML file that maps flag names to values, or a KubeletConfiguration or KubeProxyConfiguration for those two
    /// services. The command line takes precedence, except over a KubeProxyConfiguration.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// OTLP/gRPC endpoint of the trace collector. Without it, no spans are exported.
    #[arg(long, value_name = "URL", env = "TRIREME_OTLP_ENDPOINT")]
    pub otlp_endpoint: Option<String>,
    /// Fraction of traces to record, from 0 to 1, chosen by trace ID.
    #[arg(long, value_name = "RATIO", default_value_t = 1.0, value_parser = parse_ratio, env = "TRIREME_TRACE_SAMPLING")]
    pub trace_sampling: f64,
    /// Log format: text or json.
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,
    /// Log verbosity: 0 for normal operation, 4 for debugging, 6 for everything.
    #[arg(short = 'v', long = "v", value_name = "LEVEL", default_value_t = 0)]
    pub verbosity: u8,
    /// Address for /livez, /readyz, /metrics and /debug/spans.
    #[arg(long, value_name = "ADDRESS")]
    pub health_bind_address: Option<String>,
    /// Number of runtime threads, and of HTTPS threads in the API server.
    #[arg(long, value_name = "N", default_value_t = default_threads(), hide = true)]
    pub worker_threads: usize,
    /// Timeout of a graceful shutdown.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration, hide = true)]
    pub shutdown_timeout: Duration,
}

impl Default for CommonArgs {
    fn default() -> Self {
        Self {
            config: None,
            otlp_endpoint: None,
            trace_sampling: 1.0,
            log_format: LogFormat::Text,
            verbosity: 0,
            health_bind_address: None,
            worker_threads: default_threads(),
            shutdown_timeout: Duration::from_secs(10),
        }
    }
}

impl CommonArgs {
    /// The telemetry settings from these flags.
    #[must_use]
    pub fn telemetry(&self, service: &str, instance: &str) -> Settings {
        let level = match self.verbosity {
            0..=3 => "info",
            4..=5 => "debug",
            _ => "trace",
        };
        Settings {
            service: service.to_owned(),
            instance: instance.to_owned(),
            otlp_endpoint: self.otlp_endpoint.clone(),
            sampling: self.trace_sampling,
            log_format: self.log_format,
            log_level: level.to_owned(),
        }
    }
}

/// The default number of threads for this process's cores.
fn default_threads() -> usize {
    threads_for(std::thread::available_parallelism().map_or(1, usize::from))
}

/// At least two, so that one busy thread does not stall the service. At most 16, because idle threads use memory and
/// most services on a large machine have little work.
fn threads_for(cores: usize) -> usize {
    cores.clamp(2, 16)
}

/// Parses the process's flags, preceded by those in the `--config` file if it holds flags (a file with a `kind` is left
/// to the service). As in Kubernetes' binaries, the last occurrence of a repeated flag wins. An invalid flag exits the
/// process with clap's error.
///
/// # Errors
/// The configuration file cannot be read or is not a mapping of flags.
pub fn parse<A: Parser>() -> Result<A, Error> {
    crate::list_flags_if_requested(A::command);
    let argv: Vec<OsString> = std::env::args_os().collect();
    let mut command = A::command().args_override_self(true);
    let mut matches = command.try_get_matches_from_mut(with_config(argv)?).unwrap_or_else(|error| error.exit());
    A::from_arg_matches_mut(&mut matches).or_else(|error| error.format(&mut command).exit())
}

/// Inserts the flags from the `--config` file into the command line, except those that it already has.
///
/// # Errors
/// The file cannot be read or is not a mapping of flags.
pub fn with_config(argv: Vec<OsString>) -> Result<Vec<OsString>, Error> {
    let Some(path) = config_path(&argv) else { return Ok(argv) };
    let text = std::fs::read_to_string(&path).map_err(|source| Error::Read { path: path.clone(), source })?;
    let malformed = |reason: String| Error::Content { path: path.clone(), reason };
    let file: serde_json::Value = serde_saphyr::from_str(&text).map_err(|error| malformed(error.to_string()))?;
    let flags = match file {
        serde_json::Value::Object(flags) => flags,
        serde_json::Value::Null => return Ok(argv),
        _ => return Err(malformed("expected a mapping from flag names to values".to_owned())),
    };
    if flags.contains_key("kind") {
        return Ok(argv);
    }
    let explicit: BTreeSet<String> = argv.iter().filter_map(|arg| flag_name(arg.to_str()?)).collect();
    let mut out = Vec::with_capacity(argv.len() + flags.len());
    out.extend(argv.first().cloned());
    for (name, value) in flags {
        if explicit.contains(&name) {
            continue;
        }
        let values = match value {
            serde_json::Value::Array(values) => values,
            other => vec![other],
        };
        for value in values {
            let value = match value {
                serde_json::Value::String(text) => text,
                serde_json::Value::Bool(_) | serde_json::Value::Number(_) => value.to_string(),
                _ => return Err(malformed(format!("{name}: expected a string, number, boolean or list of them"))),
            };
            out.push(format!("--{name}={value}").into());
        }
    }
    out.extend(argv.into_iter().skip(1));
    Ok(out)
}

fn config_path(argv: &[OsString]) -> Option<PathBuf> {
    let mut args = argv.iter().skip(1);
    while let Some(arg) = args.next() {
        if arg == "--config" {
            return args.next().map(PathBuf::from);
        }
        if let Some(path) = arg.to_str().and_then(|arg| arg.strip_prefix("--config=")) {
            return Some(PathBuf::from(path));
        }
    }
    None
}

fn flag_name(arg: &str) -> Option<String> {
    if arg.starts_with("-v") && !arg.starts_with("--") {
        return Some("v".to_owned());
    }
    let name = arg.strip_prefix("--")?;
    Some(name.split('=').next().unwrap_or(name).to_owned())
}

fn parse_ratio(text: &str) -> Result<f64, String> {
    let ratio = text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.ok_or_else(|| format!("{text:?} is not a ratio between 0 and 1"))
}

/// Parses a duration in upstream's flag format: `40s`, `1m30s`, `500ms`, `1.5h`, `0`.
///
/// # Errors
/// The duration is malformed or negative.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let invalid = || format!("invalid duration {text:?}");
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total = Duration::ZERO;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(invalid)?;
        let (number, tail) = rest.split_at(digits);
        let unit = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit);
        let number: f64 = number.parse().map_err(|_| invalid())?;
        let seconds = match unit {
            "ns" => 1e-9,
            "us" | "µs" | "μs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return Err(invalid()),
        };
        let part = Duration::try_from_secs_f64(number * seconds).map_err(|_| invalid())?;
        total = total.checked_add(part).ok_or_else(invalid)?;
        rest = tail;
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        common: CommonArgs,
        #[arg(long, value_delimiter = ',')]
        server: Vec<String>,
        #[arg(long, default_value = "1s", value_parser = parse_duration)]
        period: Duration,
    }

    fn parse(args: &[&str]) -> Flags {
        let argv = std::iter::once("x").chain(args.iter().copied()).map(OsString::from).collect();
        Flags::parse_from(with_config(argv).unwrap())
    }

    #[test]
    fn parses_durations() {
        for (text, millis) in [("40s", 40_000), ("1m30s", 90_000), ("500ms", 500), ("1.5h", 5_400_000), ("0", 0)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "5", "s", "-1s", "1x", "1..2s", "99999999999999999999h"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn parses_ratios() {
        assert_eq!((parse_ratio("0"), parse_ratio("0.01"), parse_ratio("1")), (Ok(0.0), Ok(0.01), Ok(1.0)));
        for text in ["", "1%", "-0.1", "1.1", "NaN"] {
            assert!(parse_ratio(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_default_thread_count_follows_the_cores() {
        assert_eq!([1, 2, 8, 128].map(threads_for), [2, 2, 8, 16]);
        assert_eq!(parse(&[]).common.worker_threads, default_threads());
        assert_eq!(parse(&["--worker-threads=64"]).common.worker_threads, 64);
    }

    #[test]
    fn the_command_line_overrides_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("flags.yaml");
        std::fs::write(&file, "period: 3s\nserver: [a, b]\nv: 4\ntrace-sampling: 0.5\n").unwrap();
        let file = file.to_str().unwrap();

        let flags = parse(&["--config", file]);
        assert_eq!(flags.period, Duration::from_secs(3));
        assert_eq!(flags.server, ["a", "b"]);
        assert_eq!(flags.common.verbosity, 4);

        let flags = parse(&["--period=5s", &format!("--config={file}"), "--server", "c", "-v2"]);
        assert_eq!(flags.period, Duration::from_secs(5));
        assert_eq!(flags.server, ["c"]);
        assert_eq!(flags.common.verbosity, 2);
        assert!((flags.common.trace_sampling - 0.5).abs() < f64::EPSILON);
    }

    #[test]
    fn a_component_configuration_is_not_read_as_flags() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kubelet.yaml");
        std::fs::write(&file, "kind: KubeletConfiguration\nmaxPods: 3\n").unwrap();
        assert_eq!(parse(&["--config", file.to_str().unwrap()]).common.config, Some(file));
    }

    #[test]
    fn an_invalid_config_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("flags.yaml");
        let argv = || vec![OsString::from("x"), OsString::from("--config"), file.clone().into()];
        assert!(matches!(with_config(argv()), Err(Error::Read { .. })));
        std::fs::write(&file, "- a\n").unwrap();
        assert!(matches!(with_config(argv()), Err(Error::Content { .. })));
        std::fs::write(&file, "server: {a: b}\n").unwrap();
        assert!(matches!(with_config(argv()), Err(Error::Content { .. })));
    }
}
