//! OpenTelemetry's standard environment variables. They apply to settings that the flags leave at their defaults.

use crate::Settings;

/// Applies the variables to `settings`. Returns a warning for each unsupported value: OpenTelemetry requires such
/// values to be logged and ignored, since they may be meant for another process.
pub(crate) fn apply(settings: &mut Settings) -> Vec<String> {
    apply_from(settings, &env_var)
}

/// An exporter option, such as `ENDPOINT`.
pub(crate) fn exporter_option(option: &str) -> Option<String> {
    exporter_option_from(option, &env_var)
}

type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

fn env_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn exporter_option_from(option: &str, lookup: Lookup<'_>) -> Option<String> {
    lookup(&format!("OTEL_EXPORTER_OTLP_TRACES_{option}")).or_else(|| lookup(&format!("OTEL_EXPORTER_OTLP_{option}")))
}

fn apply_from(settings: &mut Settings, lookup: Lookup<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(name) = lookup("OTEL_SERVICE_NAME") {
        settings.service = name;
    }
    let disabled = lookup("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
        || lookup("OTEL_TRACES_EXPORTER").is_some_and(|value| value == "none");
    if settings.otlp_endpoint.is_none() && !disabled {
        match (exporter_option_from("ENDPOINT", lookup), exporter_option_from("PROTOCOL", lookup)) {
            (Some(_), Some(protocol)) if protocol != "grpc" => {
                warnings.push(format!("ignoring OTEL_EXPORTER_OTLP_ENDPOINT: the protocol is {protocol:?}, not grpc"));
            }
            (endpoint, _) => settings.otlp_endpoint = endpoint,
        }
    }
    if let Some(sampler) = lookup("OTEL_TRACES_SAMPLER").filter(|_| settings.sampling >= 1.0) {
        match ratio(&sampler, lookup("OTEL_TRACES_SAMPLER_ARG").as_deref()) {
            Ok(ratio) => settings.sampling = ratio,
            Err(reason) => warnings.push(format!("ignoring OTEL_TRACES_SAMPLER: {reason}")),
        }
    }
    warnings
}

/// The fraction of root spans that a sampler records. Child spans always follow their parent, so traces are complete.
fn ratio(sampler: &str, argument: Option<&str>) -> Result<f64, String> {
    match (sampler.trim_start_matches("parentbased_"), argument) {
        ("always_on", _) | ("traceidratio", None) => Ok(1.0),
        ("always_off", _) => Ok(0.0),
        ("traceidratio", Some(argument)) => {
            let ratio = argument.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
            ratio.ok_or_else(|| format!("the argument {argument:?} is not between 0 and 1"))
        }
        _ => Err(format!("{sampler:?} is not supported")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply_variables(mut settings: Settings, variables: &str) -> (Option<String>, f64, usize) {
        let pairs = || variables.split(' ').filter_map(|pair| pair.split_once('='));
        let lookup = |name: &str| pairs().find(|(key, _)| name == format!("OTEL_{key}")).map(|(_, v)| v.to_owned());
        let warnings = apply_from(&mut settings, &lookup);
        (settings.otlp_endpoint, settings.sampling, warnings.len())
    }

    #[test]
    fn variables_fill_in_defaults() {
        for (variables, endpoint, sampling, warnings) in [
            ("EXPORTER_OTLP_ENDPOINT=a", Some("a"), 1.0, 0),
            ("EXPORTER_OTLP_ENDPOINT=a EXPORTER_OTLP_TRACES_ENDPOINT=b", Some("b"), 1.0, 0),
            ("EXPORTER_OTLP_ENDPOINT=a SDK_DISABLED=TRUE", None, 1.0, 0),
            ("EXPORTER_OTLP_ENDPOINT=a EXPORTER_OTLP_PROTOCOL=http/protobuf", None, 1.0, 1),
            ("TRACES_SAMPLER=always_off", None, 0.0, 0),
            ("TRACES_SAMPLER=parentbased_traceidratio TRACES_SAMPLER_ARG=0.25", None, 0.25, 0),
            ("TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=7", None, 1.0, 1),
            ("TRACES_SAMPLER=xray", None, 1.0, 1),
        ] {
            let expected = (endpoint.map(str::to_owned), sampling, warnings);
            assert_eq!(apply_variables(Settings::new("store"), variables), expected, "{variables}");
        }
    }

    #[test]
    fn flags_override_variables() {
        let settings = Settings { otlp_endpoint: Some("flag".into()), sampling: 0.5, ..Settings::new("store") };
        let variables = "EXPORTER_OTLP_ENDPOINT=a TRACES_SAMPLER=always_off";
        assert_eq!(apply_variables(settings, variables), (Some("flag".into()), 0.5, 0));
    }
}
