//! The message on the error channel when a command has exited, in each version of the WebSocket protocol.
//!
//! The runtime always speaks version 4 to the kubelet, and reports a `Status` as JSON.

use serde_json::{Value, json};

/// The version of a client's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    /// `channel.k8s.io`, or no name at all: an error as plain text, and nothing on success.
    V1,
    /// The runtime's `Status`, unchanged.
    V4,
    /// Success, the exit code, or an internal error that wraps the runtime's, as upstream's translator reports them.
    V5,
}

impl Version {
    pub(super) fn of(protocol: &str) -> Self {
        match protocol.split_once('.') {
            Some(("v5", _)) => Self::V5,
            Some(("v4", _)) => Self::V4,
            _ => Self::V1,
        }
    }

    /// The message for the `Status` that the runtime sent. An empty message is not sent.
    pub(super) fn exited(self, status: &[u8]) -> String {
        let text = String::from_utf8_lossy(status);
        match self {
            Self::V1 => serde_json::from_slice(status).map_or_else(|_| text.into_owned(), |status| plain(&status)),
            Self::V4 => text.into_owned(),
            Self::V5 => of_runtime(status).to_string(),
        }
    }

    /// The message for a failure of the connection to the runtime.
    pub(super) fn failed(self, reason: &str) -> String {
        let status = internal(reason);
        if self == Self::V1 { plain(&status) } else { status.to_string() }
    }
}

fn plain(status: &Value) -> String {
    status["message"].as_str().unwrap_or_default().to_owned()
}

fn of_runtime(reported: &[u8]) -> Value {
    if reported.is_empty() {
        return success();
    }
    match translate(reported) {
        Ok(status) => status,
        Err(reason) => internal(&reason),
    }
}

fn translate(reported: &[u8]) -> Result<Value, String> {
    let protocol = |reason: &str| format!("error stream protocol error: {reason}");
    let status: Value = serde_json::from_slice(reported).map_err(|error| {
        let text = String::from_utf8_lossy(reported);
        protocol(&format!("{error} in {}", Value::from(text)))
    })?;
    match status["status"].as_str() {
        Some("Success") => return Ok(success()),
        Some("Failure") => {}
        _ => return Err(protocol("unknown error")),
    }
    if status["reason"] != "NonZeroExitCode" {
        return Err(status["message"].as_str().unwrap_or_default().to_owned());
    }
    let Some(details) = status["details"].as_object() else { return Err(protocol("details must be set")) };
    let mut causes = details.get("causes").and_then(Value::as_array).into_iter().flatten();
    let Some(cause) = causes.find(|cause| cause["reason"] == "ExitCode") else {
        return Err(protocol("no ExitCode cause given"));
    };
    let text = cause["message"].as_str().unwrap_or_default();
    let code = text.parse::<u8>().map_err(|_| protocol(&format!("invalid exit code value {}", Value::from(text))))?;
    let message = format!("command terminated with non-zero exit code: command terminated with exit code {code}");
    Ok(json!({
        "metadata": {}, "status": "Failure", "message": message, "reason": "NonZeroExitCode",
        "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
    }))
}

fn success() -> Value {
    json!({"metadata": {}, "status": "Success"})
}

fn internal(reason: &str) -> Value {
    json!({
        "metadata": {}, "status": "Failure", "message": format!("Internal error occurred: {reason}"),
        "reason": "InternalError", "details": {"causes": [{"message": reason}]}, "code": 500,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_protocol_gets_errors_as_text_and_nothing_on_success() {
        let succeeded = r#"{"metadata":{},"status":"Success"}"#;
        let failed = br#"{"status":"Failure","message":"command terminated with non-zero exit code: 3"}"#;
        for version in ["", "channel.k8s.io", "base64.channel.k8s.io"].map(Version::of) {
            assert_eq!(version.exited(succeeded.as_bytes()), "");
            assert_eq!(version.exited(failed), "command terminated with non-zero exit code: 3");
            assert_eq!(version.failed("EOF"), "Internal error occurred: EOF");
        }
        assert_eq!(Version::of("v4.base64.channel.k8s.io").exited(succeeded.as_bytes()), succeeded);
    }

    #[test]
    fn an_exit_code_is_translated() {
        assert_eq!(of_runtime(b"")["status"], "Success");
        assert_eq!(of_runtime(br#"{"metadata":{},"status":"Success"}"#), success());
        let failed = json!({"status": "Failure", "message": "command terminated with non-zero exit code: 3",
            "reason": "NonZeroExitCode", "details": {"causes": [{"reason": "ExitCode", "message": "3"}]}});
        let translated = of_runtime(failed.to_string().as_bytes());
        assert_eq!(translated["reason"], "NonZeroExitCode");
        assert_eq!(translated["details"]["causes"][0], json!({"reason": "ExitCode", "message": "3"}));
    }

    #[test]
    fn a_command_that_never_ran_is_an_internal_error_of_an_internal_error() {
        let runtime = internal("error executing command in container: no such file");
        let translated = of_runtime(runtime.to_string().as_bytes());
        let message =
            "Internal error occurred: Internal error occurred: error executing command in container: no such file";
        assert_eq!((translated["message"].as_str(), translated["code"].as_u64()), (Some(message), Some(500)));
    }

    #[test]
    fn an_invalid_status_is_a_protocol_error() {
        for (payload, reason) in [
            ("x", "error stream protocol error: "),
            ("{}", "error stream protocol error: unknown error"),
            (r#"{"status":"Failure","reason":"NonZeroExitCode"}"#, "error stream protocol error: details must be set"),
            (
                r#"{"status":"Failure","reason":"NonZeroExitCode","details":{}}"#,
                "error stream protocol error: no ExitCode cause given",
            ),
        ] {
            let translated = of_runtime(payload.as_bytes());
            let message = translated["message"].as_str().unwrap();
            assert!(message.starts_with(&format!("Internal error occurred: {reason}")), "{message}");
        }
    }
}
