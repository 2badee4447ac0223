//! Former names of released items. Each module here extends the public module that it is named after.

mod root {
    use crate::{Args, Error};

    impl Args {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `with_config_file`")]
        pub fn completed(self) -> Result<Self, Error> {
            self.with_config_file()
        }
    }
}

pub(crate) mod nft {

    #[doc(hidden)]
    pub use crate::nft::MonitorEvent as Seen;
}

pub(crate) mod sync {
    use crate::sync::{Stores, Syncer};
    use std::time::Duration;

    #[doc(hidden)]
    pub type Keeper = Syncer;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Stores`")]
    pub type World = Stores;

    impl Syncer {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `with_stores`")]
        pub fn seeing(self, stores: Stores) -> Self {
            self.with_stores(stores)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `force_rewrite`")]
        pub fn distrust(&mut self) {
            self.force_rewrite();
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `next_delay`")]
        pub fn next_pause(&mut self) -> Duration {
            self.next_delay()
        }
    }
}
