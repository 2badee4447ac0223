//! Former names of released items. Each module here extends the public module that it is named after.

mod history {
    use crate::history::History;

    impl History {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `verify`")]
        pub fn judge(self) -> anyhow::Result<usize> {
            self.verify()
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `wait_for_writes`")]
        pub fn more_writes(&self) -> anyhow::Result<()> {
            self.wait_for_writes()
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `wait_for_watcher`")]
        pub fn watched(&self) -> anyhow::Result<()> {
            self.wait_for_watcher()
        }
    }
}

pub(crate) mod trace {
    use crate::trace::{check_no_orphans, check_spans, find_apply_trace, require_complete_trace};
    use trireme_testkit::Span;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `find_apply_trace`")]
    pub fn of_apply(spans: &[Span]) -> anyhow::Result<Vec<Span>> {
        find_apply_trace(spans)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `require_complete_trace`")]
    pub fn whole(spans: &[Span]) -> anyhow::Result<Vec<Span>> {
        require_complete_trace(spans)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_no_orphans`")]
    pub fn no_orphans(trace: &[Span]) -> anyhow::Result<()> {
        check_no_orphans(trace)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_spans`")]
    pub fn has_all(spans: &[Span], expected: &[(&str, &str, usize)]) -> anyhow::Result<()> {
        check_spans(spans, expected)
    }
}
