//! Cancels an evaluation whose result is no longer needed.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Signals that an evaluation is cancelled. Clones share the condition. The default never interrupts.
#[derive(Clone, Default)]
pub struct Interrupt(Option<Arc<dyn Fn() -> bool + Send + Sync>>);

impl Interrupt {
    /// Interrupts once `is_cancelled` returns true. It is called often and should be fast.
    #[must_use]
    pub fn when(is_cancelled: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(is_cancelled)))
    }

    /// Interrupts after a timeout.
    #[must_use]
    pub fn after(timeout: Duration) -> Self {
        let started = Instant::now();
        Self::when(move || started.elapsed() >= timeout)
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.as_ref().is_some_and(|is_cancelled| is_cancelled())
    }
}

impl fmt::Debug for Interrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Interrupt")
    }
}
