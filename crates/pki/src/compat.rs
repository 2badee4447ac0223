//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod root {
    use crate::{Ca, CaName, Pki, SigningOptions};
    use std::path::PathBuf;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Ca`")]
    pub type Authority = Ca;

    #[doc(hidden)]
    pub use crate::CaName as AuthorityName;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `SigningOptions`")]
    pub type Terms = SigningOptions;

    impl Pki {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `ca`")]
        pub fn authority(&self, name: CaName) -> &Ca {
            self.ca(name)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `ca_file`")]
        pub fn authority_file(&self, name: CaName) -> PathBuf {
            self.ca_file(name)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `ca_key_file`")]
        pub fn authority_key(&self, name: CaName) -> PathBuf {
            self.ca_key_file(name)
        }
    }
}
