//! The audit state of a request.

use std::fmt;

/// The audit level of a request. Each level includes the previous ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// Not audited.
    #[default]
    None,
    /// The user, the request's attributes and the outcome.
    Metadata,
    /// Adds the request body.
    Request,
    /// Adds the response body.
    RequestResponse,
}

/// The stage at which a request is audited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The request was received and has not been handled yet.
    RequestReceived,
    /// The response to a long-running request has started.
    ResponseStarted,
    /// The response is complete.
    ResponseComplete,
    /// The request panicked.
    Panic,
}

/// The audit settings for one request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AuditSettings {
    /// The audit level.
    pub(crate) level: Level,
    /// Whether objects are recorded without their `managedFields`.
    pub(crate) omit_managed_fields: bool,
    /// Whether each stage is omitted, indexed by stage.
    omitted: [bool; 4],
}

// === impl Level ===

impl Level {
    pub(crate) const ALL: [Self; 4] = [Self::None, Self::Metadata, Self::Request, Self::RequestResponse];

    /// Its name in policies and events.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Metadata => "Metadata",
            Self::Request => "Request",
            Self::RequestResponse => "RequestResponse",
        }
    }
}

// === impl Stage ===

impl Stage {
    pub(crate) const ALL: [Self; 4] =
        [Self::RequestReceived, Self::ResponseStarted, Self::ResponseComplete, Self::Panic];

    /// Its name in policies and events.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::RequestReceived => "RequestReceived",
            Self::ResponseStarted => "ResponseStarted",
            Self::ResponseComplete => "ResponseComplete",
            Self::Panic => "Panic",
        }
    }
}

// === impl AuditSettings ===

impl AuditSettings {
    /// Whether there is an event at this stage.
    pub(crate) fn includes_stage(&self, stage: Stage) -> bool {
        self.level > Level::None && !self.omitted[stage as usize]
    }

    pub(crate) fn new(level: Level, omit_managed_fields: bool, omit_stages: &[&[String]]) -> Self {
        let is_omitted = |stage: Stage| omit_stages.iter().any(|stages| stages.iter().any(|name| name == stage.name()));
        Self { level, omit_managed_fields, omitted: Stage::ALL.map(is_omitted) }
    }
}

/// A drop guard that audits the end of a long-running response, or of a request that got no response.
pub(crate) struct AuditGuard(Option<Box<dyn FnOnce() + Send + Sync>>);

// === impl AuditGuard ===

impl AuditGuard {
    /// Creates a guard that calls `record` on drop.
    pub(crate) fn new(record: impl FnOnce() + Send + Sync + 'static) -> Self {
        Self(Some(Box::new(record)))
    }

    /// Disarms the guard.
    pub(crate) fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for AuditGuard {
    fn drop(&mut self) {
        if let Some(record) = self.0.take() {
            record();
        }
    }
}

impl fmt::Debug for AuditGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuditGuard")
    }
}
