//! Anonymous authentication.

/// Which requests without credentials are accepted as `system:anonymous`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Anonymous {
    /// Anonymous requests are rejected.
    #[default]
    Nobody,
    /// All anonymous requests are accepted.
    Everybody,
    /// Only requests for these paths.
    At(Vec<String>),
}

impl Anonymous {
    /// Whether this path allows anonymous requests.
    #[must_use]
    pub(crate) fn may_ask(&self, path: &str) -> bool {
        match self {
            Self::Nobody => false,
            Self::Everybody => true,
            Self::At(paths) => paths.iter().any(|known| known == path),
        }
    }
}
