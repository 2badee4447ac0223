//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod root {
    use crate::{Diagnosis, is_store_check};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Diagnosis`")]
    pub type Answer = Diagnosis;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_store_check`")]
    pub fn is_of_store(check: &str) -> bool {
        is_store_check(check)
    }
}
