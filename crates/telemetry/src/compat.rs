//! Former names of released items. Each module here extends the public module that it is named after.

mod root {
    use crate::{Cause, Hop, TraceParent};

    impl Cause {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `after_hop`")]
        pub fn over(self, hop: Hop) -> Self {
            self.after_hop(hop)
        }
    }

    impl Hop {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `propagate`")]
        pub fn carry(self, parent: Option<TraceParent>) -> Option<TraceParent> {
            self.propagate(parent)
        }
    }
}

pub(crate) mod http {
    use crate::TraceParent;
    use crate::http::set_traceparent;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `set_traceparent`")]
    pub fn set(headers: &mut ::http::HeaderMap, parent: TraceParent) {
        set_traceparent(headers, parent)
    }
}
