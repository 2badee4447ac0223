//! Validates probes and hooks of a container.

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use super::shared::PodContext;
use crate::check::JsonField;

pub(super) fn validate(container: &JsonField<'_>, pod: &PodContext<'_>, errors: &mut ErrorList) {
    if let Some(lifecycle) = container.get_opt("lifecycle") {
        for key in ["postStart", "preStop"] {
            if let Some(hook) = lifecycle.get_opt(key) {
                validate_handler(&hook, pod.grace_period, errors);
            }
        }
        if let Some(signal) = lifecycle.get_opt("stopSignal") {
            validate_stop_signal(&signal, pod.os, errors);
        }
    }
    for key in ["livenessProbe", "readinessProbe", "startupProbe"] {
        let Some(probe) = container.get_opt(key) else { continue };
        validate_handler(&probe, pod.grace_period, errors);
        for key in ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"] {
            probe.validate_nonnegative(key, errors);
        }
        let grace = "terminationGracePeriodSeconds";
        if probe.opt_int(grace).is_some_and(|g| g <= 0) {
            probe.invalid(grace, "must be greater than 0", errors);
        }
        if key == "readinessProbe" {
            if probe.has(grace) {
                probe.invalid(grace, "must not be set for readinessProbes", errors);
            }
        } else if probe.int("successThreshold") != 1 {
            let threshold = probe.int("successThreshold");
            errors.push(field::invalid(&probe.path.child("successThreshold"), &threshold, "must be 1"));
        }
    }
}

fn validate_stop_signal(signal: &JsonField<'_>, os: Option<&str>, errors: &mut ErrorList) {
    match os {
        None => errors.push(field::forbidden(&signal.path, "may not be set for containers with empty `spec.os.name`")),
        Some("windows") if !matches!(signal.text(), "SIGKILL" | "SIGTERM") => {
            errors.push(field::not_supported(&signal.path, &signal.text(), ["SIGKILL", "SIGTERM"]));
        }
        Some("linux") if !signals().iter().any(|s| s == signal.text()) => {
            errors.push(field::not_supported(&signal.path, &signal.text(), signals()));
        }
        Some(_) => {}
    }
}

/// The Linux signals, sorted.
fn signals() -> Vec<String> {
    let base_names = "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT SEGV STKFLT STOP SYS TERM TRAP TSTP TTIN \
                 TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ RTMIN RTMAX";
    let mut signals: Vec<String> = base_names.split(' ').filter(|s| !s.is_empty()).map(|s| format!("SIG{s}")).collect();
    signals.extend((1..=15).map(|n| format!("SIGRTMIN+{n}")));
    signals.extend((1..=14).map(|n| format!("SIGRTMAX-{n}")));
    signals.sort();
    signals
}

/// A probe or hook must have exactly one handler.
fn validate_handler(parent: &JsonField<'_>, grace: Option<i64>, errors: &mut ErrorList) {
    let mut found = false;
    for key in ["exec", "httpGet", "tcpSocket", "grpc", "sleep"] {
        let Some(action) = parent.get_opt(key) else { continue };
        if found {
            errors.push(field::forbidden(&action.path, "may not specify more than 1 handler type"));
            continue;
        }
        found = true;
        match key {
            "exec" => {
                action.required("command", errors);
            }
            "httpGet" => validate_http_get(&action, errors),
            "tcpSocket" => validate_port(&action, errors),
            "grpc" => {
                validate_port(&action, errors);
                action.one_of("mode", &["Plaintext", "TLS"], errors);
            }
            _ => {
                let seconds = action.int("seconds");
                if let Some(grace) = grace.filter(|g| !(0..=*g).contains(&seconds)) {
                    let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
                    errors.push(field::invalid(&action.path, &seconds, detail));
                }
            }
        }
    }
    if !found {
        errors.push(field::required(&parent.path, "must specify a handler type"));
    }
}

fn validate_http_get(action: &JsonField<'_>, errors: &mut ErrorList) {
    action.required("path", errors);
    validate_port(action, errors);
    action.one_of_even_if_empty("scheme", &["HTTP", "HTTPS"], errors);
    for header in action.list("httpHeaders") {
        let name = header.str("name");
        let path = action.path.child("httpHeaders");
        errors.extend(names::is_http_header_name(name).into_iter().map(|m| field::invalid(&path, name, m)));
    }
    if let Some(protocol) = action.get_opt("protocol") {
        action.one_of("protocol", &["HTTP1", "HTTP2"], errors);
        if protocol.text() == "HTTP2" {
            if action.str("scheme") != "HTTP" {
                action.invalid("protocol", "is only supported with HTTP (H2C)", errors);
            } else if !action.is_empty("host") {
                action.invalid("host", "must be empty when `protocol` is \"HTTP2\"", errors);
            }
        }
    }
}

fn validate_port(action: &JsonField<'_>, errors: &mut ErrorList) {
    errors.extend(validate_port_number_or_name(&action.get("port").value.clone(), &action.path.child("port")));
}

/// A port must be a number or a port name.
fn validate_port_number_or_name(port: &Value, path: &Path) -> ErrorList {
    match port.as_str() {
        Some(name) => names::is_port_name(name).into_iter().map(|m| field::invalid(path, name, m)).collect(),
        None => {
            let number = port.as_i64().unwrap_or_default();
            names::is_port_number(number).into_iter().map(|m| field::invalid(path, &number, m)).collect()
        }
    }
}
