//! Upstream's metrics of admission webhook calls.

use std::time::Duration;

use super::call::{Call, CallError};

/// Higher codes are reported as this one, to bound the number of series.
const MAX_CODE: u16 = 600;

/// Records a finished call. For a mutating webhook, that includes applying its patch.
pub(super) fn record(call: &Call<'_>, elapsed: Duration, error: Option<&CallError>) {
    let name = ("name", call.webhook.name.clone());
    let step = ("type", String::from(if call.mutating { "admit" } else { "validating" }));
    let operation = ("operation", call.attributes.operation.as_str().to_owned());

    // A call has an error type if it rejected the write.
    let (code, error_type) = match error {
        None => (200, None),
        Some(CallError::CallFailed { code, .. }) if call.webhook.fail_open => {
            let labels = [name.clone(), step.clone()];
            metrics::counter!("apiserver_admission_webhook_fail_open_count", &labels).increment(1);
            (*code, None)
        }
        Some(CallError::CallFailed { code, .. }) => (*code, Some("calling_webhook_error")),
        Some(CallError::Denied(status)) => (status.code, Some("no_error")),
        Some(CallError::Internal(_)) => (0, Some("apiserver_internal_error")),
    };
    let code = code.min(MAX_CODE).to_string();

    if let Some(error_type) = error_type {
        let error_type = ("error_type", error_type.to_owned());
        let labels = [name.clone(), step.clone(), operation.clone(), error_type, ("rejection_code", code.clone())];
        metrics::counter!("apiserver_admission_webhook_rejection_count", &labels).increment(1);
    }

    let rejected = ("rejected", error_type.is_some().to_string());
    let labels = [name.clone(), step.clone(), operation.clone(), ("code", code), rejected.clone()];
    metrics::counter!("apiserver_admission_webhook_request_total", &labels).increment(1);

    let labels = [name, step, operation, rejected];
    metrics::histogram!("apiserver_admission_webhook_admission_duration_seconds", &labels)
        .record(elapsed.as_secs_f64());
}
