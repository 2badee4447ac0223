//! Audit flags.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use trireme_service::args::parse_duration;

/// Audit flags: which requests are audited, where events go, and whether requests wait for them.
#[derive(Debug, Clone, Args)]
pub(crate) struct AuditArgs {
    /// Audit Policy file. By default every request is audited at the Metadata level.
    #[arg(long)]
    pub(crate) audit_policy_file: Option<PathBuf>,

    /// File for audit events, one JSON document per line; `-` is standard output.
    #[arg(long)]
    pub(crate) audit_log_path: Option<PathBuf>,
    /// Size in megabytes at which the audit log is rotated; 0 disables rotation.
    #[arg(long, default_value_t = 100)]
    pub(crate) audit_log_maxsize: u32,
    /// Days to retain rotated audit logs; 0 retains them forever.
    #[arg(long, default_value_t = 366)]
    pub(crate) audit_log_maxage: u32,
    /// Number of rotated audit logs to retain; 0 retains all.
    #[arg(long, default_value_t = 100)]
    pub(crate) audit_log_maxbackup: usize,
    /// Whether a response waits until its audit event is written.
    #[arg(long, value_enum, default_value_t = AuditMode::Blocking)]
    pub(crate) audit_log_mode: AuditMode,
    /// Number of events buffered for the log in batch mode. Further events are dropped.
    #[arg(long, default_value_t = 10_000)]
    pub(crate) audit_log_batch_buffer_size: usize,
    /// Maximum number of events per write in batch mode; 1 writes all that are buffered.
    #[arg(long, default_value_t = 1)]
    pub(crate) audit_log_batch_max_size: usize,
    /// Maximum time to wait for an audit log batch to fill.
    #[arg(long, default_value = "0s", value_parser = parse_duration)]
    pub(crate) audit_log_batch_max_wait: Duration,
    /// Rate-limit audit log batches.
    #[arg(long, default_value_t = false, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) audit_log_batch_throttle_enable: bool,
    /// Maximum average number of audit log batches per second.
    #[arg(long, default_value_t = 0.0)]
    pub(crate) audit_log_batch_throttle_qps: f64,
    /// Maximum burst of audit log batches.
    #[arg(long, default_value_t = 0)]
    pub(crate) audit_log_batch_throttle_burst: u32,
    /// Truncate oversized events in the log.
    #[arg(long, default_value_t = false, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) audit_log_truncate_enabled: bool,
    /// Maximum size of an audit log event, in bytes. The request and response objects are removed from a larger event,
    /// which is dropped if it is still too large.
    #[arg(long, default_value_t = 100 << 10)]
    pub(crate) audit_log_truncate_max_event_size: usize,
    /// Must be at least the maximum event size. It has no other effect, since events are truncated one by one.
    #[arg(long, default_value_t = 10 << 20)]
    pub(crate) audit_log_truncate_max_batch_size: usize,

    /// Kubeconfig file of the audit webhook.
    #[arg(long)]
    pub(crate) audit_webhook_config_file: Option<PathBuf>,
    /// Delay before the first retry of a failed audit webhook request.
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    pub(crate) audit_webhook_initial_backoff: Duration,
    /// Whether a response waits until the webhook has received its audit event.
    #[arg(long, value_enum, default_value_t = AuditMode::Batch)]
    pub(crate) audit_webhook_mode: AuditMode,
    /// Number of events buffered for the webhook in batch mode. Further events are dropped.
    #[arg(long, default_value_t = 10_000)]
    pub(crate) audit_webhook_batch_buffer_size: usize,
    /// Maximum number of events per webhook request in batch mode.
    #[arg(long, default_value_t = 400)]
    pub(crate) audit_webhook_batch_max_size: usize,
    /// Maximum time to wait for an audit webhook batch to fill.
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    pub(crate) audit_webhook_batch_max_wait: Duration,
    /// Rate-limit audit webhook batches.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) audit_webhook_batch_throttle_enable: bool,
    /// Maximum average number of audit webhook batches per second.
    #[arg(long, default_value_t = 10.0)]
    pub(crate) audit_webhook_batch_throttle_qps: f64,
    /// Maximum burst of audit webhook batches.
    #[arg(long, default_value_t = 15)]
    pub(crate) audit_webhook_batch_throttle_burst: u32,
    /// Truncate oversized events for the webhook.
    #[arg(long, default_value_t = false, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) audit_webhook_truncate_enabled: bool,
    /// Maximum size of an audit webhook event, in bytes. The request and response objects are removed from a larger
    /// event, which is dropped if it is still too large.
    #[arg(long, default_value_t = 100 << 10)]
    pub(crate) audit_webhook_truncate_max_event_size: usize,
    /// Must be at least the maximum event size. It has no other effect, since events are truncated one by one.
    #[arg(long, default_value_t = 10 << 20)]
    pub(crate) audit_webhook_truncate_max_batch_size: usize,
}

/// Whether responses wait until their audit events are recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum AuditMode {
    /// Events are buffered, and dropped if the buffer is full.
    Batch,
    /// Responses wait until their events are recorded.
    Blocking,
    /// Like blocking, and a request is rejected if its arrival cannot be recorded.
    BlockingStrict,
}

/// The settings of one audit backend.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct BackendOptions {
    /// Whether responses wait.
    pub(crate) mode: AuditMode,
    /// The number of events buffered in [`AuditMode::Batch`].
    pub(crate) buffer_size: usize,
    /// The maximum batch size.
    pub(crate) max_batch_size: usize,
    /// How long to wait for a batch to fill.
    pub(crate) max_wait: Duration,
    /// The rate limit: batches per second, and the burst size.
    pub(crate) throttle: Option<(f64, u32)>,
    /// The maximum event size. The request and response objects are removed from a larger event.
    pub(crate) max_event_bytes: Option<usize>,
}

/// The audit log's rotation limits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rotation {
    /// The maximum file size in bytes.
    pub(crate) max_bytes: u64,
    /// Days to retain rotated files; 0 retains them forever.
    pub(crate) max_age_days: u32,
    /// The number of rotated files to retain; 0 retains all.
    pub(crate) max_backups: usize,
}

// === impl AuditArgs ===

impl AuditArgs {
    /// The log's rotation limits.
    #[must_use]
    pub(crate) fn rotation(&self) -> Rotation {
        const MEGABYTE: u64 = 1 << 20;
        let max_bytes =
            if self.audit_log_maxsize == 0 { u64::MAX } else { u64::from(self.audit_log_maxsize) * MEGABYTE };
        Rotation { max_bytes, max_age_days: self.audit_log_maxage, max_backups: self.audit_log_maxbackup }
    }

    /// The log backend's settings.
    pub(crate) fn log_options(&self) -> Result<BackendOptions, String> {
        let throttle = (self.audit_log_batch_throttle_qps, self.audit_log_batch_throttle_burst);
        let options = BackendOptions {
            mode: self.audit_log_mode,
            buffer_size: self.audit_log_batch_buffer_size,
            max_batch_size: self.audit_log_batch_max_size,
            max_wait: self.audit_log_batch_max_wait,
            throttle: self.audit_log_batch_throttle_enable.then_some(throttle),
            max_event_bytes: self.audit_log_truncate_enabled.then_some(self.audit_log_truncate_max_event_size),
        };
        let sizes = (self.audit_log_truncate_max_event_size, self.audit_log_truncate_max_batch_size);
        validate("log", &options, sizes).map(|()| options)
    }

    /// The webhook backend's settings.
    pub(crate) fn webhook_options(&self) -> Result<BackendOptions, String> {
        let throttle = (self.audit_webhook_batch_throttle_qps, self.audit_webhook_batch_throttle_burst);
        let options = BackendOptions {
            mode: self.audit_webhook_mode,
            buffer_size: self.audit_webhook_batch_buffer_size,
            max_batch_size: self.audit_webhook_batch_max_size,
            max_wait: self.audit_webhook_batch_max_wait,
            throttle: self.audit_webhook_batch_throttle_enable.then_some(throttle),
            max_event_bytes: self.audit_webhook_truncate_enabled.then_some(self.audit_webhook_truncate_max_event_size),
        };
        let sizes = (self.audit_webhook_truncate_max_event_size, self.audit_webhook_truncate_max_batch_size);
        validate("webhook", &options, sizes).map(|()| options)
    }
}

/// Rejects invalid numeric settings.
fn validate(
    name: &str,
    options: &BackendOptions,
    (max_event_size, max_batch_size): (usize, usize),
) -> Result<(), String> {
    let check_positive = |setting: &str, value: f64| match value > 0.0 {
        true => Ok(()),
        false => Err(format!("invalid audit batch {name} {setting} {value}, must be a positive number")),
    };
    if options.mode == AuditMode::Batch {
        check_positive("buffer size", options.buffer_size as f64)?;
        check_positive("max batch size", options.max_batch_size as f64)?;
        if let Some((rate, burst)) = options.throttle {
            check_positive("throttle QPS", rate)?;
            check_positive("throttle burst", f64::from(burst))?;
        }
    }
    if max_event_size == 0 {
        return Err(format!(
            "invalid audit truncate {name} max event size {max_event_size}, must be a positive number"
        ));
    }
    if max_batch_size < max_event_size {
        let reason = format!("must be greater than max event size ({max_event_size})");
        return Err(format!("invalid audit truncate {name} max batch size {max_batch_size}, {reason}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::config::Config;

    /// The messages are those of upstream's `AuditOptions.Validate`.
    #[test]
    fn rejects_invalid_numbers() {
        let validate_flag = |flag: &str| {
            let audit = Config::try_parse_from(["trireme-apiserver", flag]).unwrap().audit;
            audit.log_options().and_then(|_| audit.webhook_options()).map(|_| ())
        };
        assert_eq!(validate_flag("--audit-log-batch-buffer-size=0"), Ok(()), "ignored in blocking mode");
        for (flag, reason) in [
            (
                "--audit-webhook-batch-buffer-size=0",
                "invalid audit batch webhook buffer size 0, must be a positive number",
            ),
            (
                "--audit-webhook-batch-throttle-qps=0",
                "invalid audit batch webhook throttle QPS 0, must be a positive number",
            ),
            (
                "--audit-log-truncate-max-batch-size=1",
                "invalid audit truncate log max batch size 1, must be greater than max event size (102400)",
            ),
        ] {
            assert_eq!(validate_flag(flag), Err(reason.to_owned()));
        }
    }
}
