//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod root {
    use crate::{HEAD_INTERVAL, MAX_MESSAGE_BYTES};
    use std::time::Duration;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `MAX_MESSAGE_BYTES`")]
    pub const LARGEST: usize = MAX_MESSAGE_BYTES;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `HEAD_INTERVAL`")]
    pub const HEAD_EVERY: Duration = HEAD_INTERVAL;
}

pub(crate) mod sequence {
    use crate::sequence::{HEAD_TIMEOUT, MAX_LAG, Sequence};
    use std::time::Duration;
    use tokio::time::Instant;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `MAX_LAG`")]
    pub const BEHIND: Duration = MAX_LAG;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `HEAD_TIMEOUT`")]
    pub const SILENCE: Duration = HEAD_TIMEOUT;

    impl Sequence {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `is_head_overdue`")]
        pub fn silent(&self, now: Instant) -> bool {
            self.is_head_overdue(now)
        }
    }
}
