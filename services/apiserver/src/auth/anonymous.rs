//! Anonymous authentication.

/// Who of them is let in, as `system:anonymous`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Anonymous {
    /// Nobody.
    #[default]
    Nobody,
    /// Everybody.
    Everybody,
    /// Who asks for one of these paths.
    At(Vec<String>),
}

impl Anonymous {
    /// Whether who asks for this path needs no credentials.
    #[must_use]
    pub(crate) fn may_ask(&self, path: &str) -> bool {
        match self {
            Self::Nobody => false,
            Self::Everybody => true,
            Self::At(paths) => paths.iter().any(|known| known == path),
        }
    }
}
