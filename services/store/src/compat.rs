//! Former names of released items. Each module here extends the public module that it is named after.

mod root {
    use crate::Error;
    use std::path::Path;

    impl Error {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `invalid_data`")]
        pub fn data(path: &Path, reason: impl ToString) -> Self {
            Self::invalid_data(path, reason)
        }
    }
}
