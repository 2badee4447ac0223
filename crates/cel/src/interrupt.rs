//! Cancels an evaluation whose caller has gone.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Says whether an evaluation is to end because nobody waits for its value any more. Clones ask the same; by default nothing
/// interrupts.
#[derive(Clone, Default)]
pub struct Interrupt(Option<Arc<dyn Fn() -> bool + Send + Sync>>);

impl Interrupt {
    /// Interrupts once `is_over` says so. It is asked often and should not take long.
    #[must_use]
    pub fn when(is_over: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(is_over)))
    }

    /// Interrupts once so much time has passed.
    #[must_use]
    pub fn after(patience: Duration) -> Self {
        let begun = Instant::now();
        Self::when(move || begun.elapsed() >= patience)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.as_ref().is_some_and(|is_over| is_over())
    }
}

impl fmt::Debug for Interrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Interrupt")
    }
}
