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
    pub(super) fn from_protocol(protocol: &str) -> Self {
        match protocol.split_once('.') {
            Some(("v5", _)) => Self::V5,
            Some(("v4", _)) => Self::V4,
            _ => Self::V1,
        }
    }

    /// The message for the `Status` that the runtime sent. An empty message is not sent.
    pub(super) fn exit_message(self, status: &[u8]) -> String {
        let text = String::from_utf8_lossy(status);
        match self {
            Self::V1 => {
                serde_json::from_slice(status).map_or_else(|_| text.into_owned(), |status| message_text(&status))
            }
            Self::V4 => text.into_owned(),
            Self::V5 => translate_or_error(status).to_string(),
        }
    }

    /// The message for a failure of the connection to the runtime.
    pub(super) fn failure_message(self, reason: &str) -> String {
        let status = internal_error(reason);
        if self == Self::V1 { message_text(&status) } else { status.to_string() }
    }
}

fn message_text(status: &Value) -> String {
    status["message"].as_str().unwrap_or_default().to_owned()
}

fn translate_or_error(status_json: &[u8]) -> Value {
    if status_json.is_empty() {
        return success();
    }
    match translate(status_json) {
        Ok(status) => status,
        Err(reason) => internal_error(&reason),
    }
}

fn translate(status_json: &[u8]) -> Result<Value, String> {
    let protocol_error = |reason: &str| format!("error stream protocol error: {reason}");
    let status: Value = serde_json::from_slice(status_json).map_err(|error| {
        let text = String::from_utf8_lossy(status_json);
        protocol_error(&format!("{error} in {}", Value::from(text)))
    })?;
    match status["status"].as_str() {
        Some("Success") => return Ok(success()),
        Some("Failure") => {}
        _ => return Err(protocol_error("unknown error")),
    }
    if status["reason"] != "NonZeroExitCode" {
        return Err(status["message"].as_str().unwrap_or_default().to_owned());
    }
    let Some(details) = status["details"].as_object() else { return Err(protocol_error("details must be set")) };
    let mut causes = details.get("causes").and_then(Value::as_array).into_iter().flatten();
    let Some(cause) = causes.find(|cause| cause["reason"] == "ExitCode") else {
        return Err(protocol_error("no ExitCode cause given"));
    };
    let text = cause["message"].as_str().unwrap_or_default();
    let code =
        text.parse::<u8>().map_err(|_| protocol_error(&format!("invalid exit code value {}", Value::from(text))))?;
    let message = format!("command terminated with non-zero exit code: command terminated with exit code {code}");
    Ok(json!({
        "metadata": {}, "status": "Failure", "message": message, "reason": "NonZeroExitCode",
        "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
    }))
}

fn success() -> Value {
    json!({"metadata": {}, "status": "Success"})
}

fn internal_error(reason: &str) -> Value {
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
        for version in ["", "channel.k8s.io", "base64.channel.k8s.io"].map(Version::from_protocol) {
            assert_eq!(version.exit_message(succeeded.as_bytes()), "");
            assert_eq!(version.exit_message(failed), "command terminated with non-zero exit code: 3");
            assert_eq!(version.failure_message("EOF"), "Internal error occurred: EOF");
        }
        assert_eq!(Version::from_protocol("v4.base64.channel.k8s.io").exit_message(succeeded.as_bytes()), succeeded);
    }

    #[test]
    fn an_exit_code_is_translated() {
        assert_eq!(translate_or_error(b"")["status"], "Success");
        assert_eq!(translate_or_error(br#"{"metadata":{},"status":"Success"}"#), success());
        let failed = json!({"status": "Failure", "message": "command terminated with non-zero exit code: 3",
            "reason": "NonZeroExitCode", "details": {"causes": [{"reason": "ExitCode", "message": "3"}]}});
        let translated = translate_or_error(failed.to_string().as_bytes());
        assert_eq!(translated["reason"], "NonZeroExitCode");
        assert_eq!(translated["details"]["causes"][0], json!({"reason": "ExitCode", "message": "3"}));
    }

    #[test]
    fn failure_to_start_is_a_nested_internal_error() {
        let runtime_status = internal_error("error executing command in container: no such file");
        let translated = translate_or_error(runtime_status.to_string().as_bytes());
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
            let translated = translate_or_error(payload.as_bytes());
            let message = translated["message"].as_str().unwrap();
            assert!(message.starts_with(&format!("Internal error occurred: {reason}")), "{message}");
        }
    }
}
