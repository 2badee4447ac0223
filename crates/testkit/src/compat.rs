//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod root {
    use crate::trireme_binary;
    use std::path::PathBuf;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `trireme_binary`")]
    pub fn program() -> anyhow::Result<PathBuf> {
        trireme_binary()
    }
}

pub(crate) mod netns {
    use crate::netns::{Namespace, fetch};
    use std::net::Ipv4Addr;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `fetch`")]
    pub fn ask(address: Ipv4Addr, port: u16) -> std::io::Result<String> {
        fetch(address, port)
    }

    impl Namespace {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `fetch`")]
        pub fn ask(&self, address: Ipv4Addr, port: u16) -> std::io::Result<String> {
            self.fetch(address, port)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `is_blackholed`")]
        pub fn is_ignored_by(&self, address: Ipv4Addr, port: u16, arg3: (Ipv4Addr, u16)) -> std::io::Result<bool> {
            self.is_blackholed(address, port, arg3)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `has_nft_monitor`")]
        pub fn hears_of_rules(&self) -> std::io::Result<bool> {
            self.has_nft_monitor()
        }
    }
}

pub(crate) mod poll {
    use crate::poll::{TIMEOUT, until_some, until_true};
    use std::time::Duration;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `TIMEOUT`")]
    pub const PATIENCE: Duration = TIMEOUT;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `until_some`")]
    pub async fn found<T, F>(description: &str, timeout: Duration, check: impl FnMut() -> F) -> anyhow::Result<T>
    where
        F: Future<Output = Option<T>>,
    {
        until_some::<T, F>(description, timeout, check).await
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `until_true`")]
    pub async fn holds(description: &str, condition: impl FnMut() -> bool) -> anyhow::Result<()> {
        until_true(description, condition).await
    }
}
