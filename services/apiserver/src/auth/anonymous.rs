//! Anonymous authentication.

/// Which requests without credentials are accepted as `system:anonymous`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Anonymous {
    /// Anonymous requests are rejected.
    #[default]
    Disabled,
    /// All anonymous requests are accepted.
    AllPaths,
    /// Only requests for these paths.
    Paths(Vec<String>),
}

impl Anonymous {
    /// Whether this path allows anonymous requests.
    #[must_use]
    pub(crate) fn allows(&self, path: &str) -> bool {
        match self {
            Self::Disabled => false,
            Self::AllPaths => true,
            Self::Paths(paths) => paths.iter().any(|allowed| allowed == path),
        }
    }
}
