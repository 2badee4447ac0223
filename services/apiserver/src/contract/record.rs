//! The audit state of a request.

use std::fmt;

/// How fully a request is recorded. Each level has what is in those before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// Not at all.
    #[default]
    None,
    /// Who asked for what, and how it went.
    Metadata,
    /// What was sent.
    Request,
    /// What came back.
    RequestResponse,
}

/// When a request is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It has come, and nobody has looked at it.
    RequestReceived,
    /// The answer of one that lasts has begun.
    ResponseStarted,
    /// It is answered to the end.
    ResponseComplete,
    /// A panic ended it.
    Panic,
}

/// How one request is recorded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Terms {
    /// How fully.
    pub(crate) level: Level,
    /// Whether objects are recorded without their `managedFields`.
    pub(crate) omit_managers: bool,
    /// The stages without an event, by their numbers.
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

// === impl Terms ===

impl Terms {
    /// Whether there is an event at this stage.
    pub(crate) fn records(&self, stage: Stage) -> bool {
        self.level > Level::None && !self.omitted[stage as usize]
    }

    pub(crate) fn new(level: Level, omit_managers: bool, stages: &[&[String]]) -> Self {
        let named = |stage: Stage| stages.iter().any(|stages| stages.iter().any(|name| name == stage.name()));
        Self { level, omit_managers, omitted: Stage::ALL.map(named) }
    }
}

/// Records the end of an answer that lasts, or of a request that has none, when it is dropped.
pub(crate) struct Ending(Option<Box<dyn FnOnce() + Send + Sync>>);

// === impl Ending ===

impl Ending {
    /// Records it so.
    pub(crate) fn new(record: impl FnOnce() + Send + Sync + 'static) -> Self {
        Self(Some(Box::new(record)))
    }

    /// Records nothing.
    pub(crate) fn forget(mut self) {
        self.0 = None;
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        if let Some(record) = self.0.take() {
            record();
        }
    }
}

impl fmt::Debug for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ending")
    }
}
