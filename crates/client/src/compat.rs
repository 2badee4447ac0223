//! Former names of released items. Each module here extends the public module that it is named after.
#![allow(deprecated, reason = "some former names are exported at two paths")]

pub(crate) mod root {
    use crate::leases::ShardLease;
    use crate::{Api, Client, Controller, Discovery, Error, Object, ObjectKey, ServedResource};
    use std::time::Duration;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ServedResource`")]
    pub type Served = ServedResource;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Discovery`")]
    pub type Discovered = Discovery;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `leases`")]
    pub mod claims {
        pub use crate::leases::*;
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `trigger`")]
    pub mod wake {
        pub use crate::trigger::*;
    }

    #[doc(hidden)]
    pub use crate::Cacheable as Kept;

    #[doc(hidden)]
    pub use crate::TypedResource as Known;

    #[doc(hidden)]
    pub use super::leases::Claim;

    #[doc(hidden)]
    pub use super::synced::Synced;

    #[doc(hidden)]
    pub use super::trigger::Wakes;

    impl<K: Object> Api<K> {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `create_with_retry`")]
        pub async fn create_certainly(&self, object: &K) -> Result<K, Error> {
            self.create_with_retry(object).await
        }
    }

    impl Client {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `supports_fencing`")]
        pub fn fences(&self) -> bool {
            self.supports_fencing()
        }
    }

    impl Controller {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `lease`")]
        #[must_use]
        pub fn claim(self, lease: &ShardLease) -> Self {
            self.lease(lease)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `sync_timeout`")]
        #[must_use]
        pub fn patience(self, timeout: Duration) -> Self {
            self.sync_timeout(timeout)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `skip_span_without_cause`")]
        pub fn quiet(self) -> Self {
            self.skip_span_without_cause()
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `initial_key`")]
        pub fn always(self, key: ObjectKey) -> Self {
            self.initial_key(key)
        }
    }

    impl ServedResource {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `supports`")]
        pub fn takes(&self, verbs: &[&str]) -> bool {
            self.supports(verbs)
        }
    }

    impl Error {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `is_lease_lost`")]
        pub fn is_claim_lost(&self) -> bool {
            self.is_lease_lost()
        }
    }
}

mod informer {
    use crate::Cacheable;
    use crate::informer::{Builder, Informer};
    use crate::leases::ShardLease;

    impl<K: Cacheable> Builder<K> {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `tolerate_forbidden`")]
        pub fn fleeting(self) -> Self {
            self.tolerate_forbidden()
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `sharded_by`")]
        pub fn within(self, lease: &ShardLease) -> Self {
            self.sharded_by(lease)
        }
    }

    impl<K: Cacheable> Informer<K> {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `watches_partition`")]
        pub fn looks_at(&self, partition_key: &str) -> bool {
            self.watches_partition(partition_key)
        }
    }
}

pub(crate) mod leases {
    use crate::leases::{LeaseGuard, Settings, ShardLease};
    use std::collections::BTreeMap;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `LeaseGuard`")]
    pub type Hold = LeaseGuard;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ShardLease`")]
    pub type Claim = ShardLease;

    impl ShardLease {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `report_fenced_write`")]
        pub fn doubt(&self) {
            self.report_fenced_write();
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `report_key_counts`")]
        pub fn weigh(&self, keys: BTreeMap<u32, u64>) {
            self.report_key_counts(keys);
        }
    }

    impl Settings {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `controller_set`")]
        #[must_use]
        pub fn doing(self, controllers: &str) -> Self {
            self.controller_set(controllers)
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `exclusive`")]
        #[must_use]
        pub fn alone(self) -> Self {
            self.exclusive()
        }
    }
}

pub(crate) mod synced {
    use crate::informer::Informer;
    use crate::synced::{SyncReporter, synced_revision};
    use crate::{Cacheable, Client};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `synced_revision`")]
    pub async fn seen<K: Cacheable>(client: &Client, informer: &Informer<K>) -> i64 {
        synced_revision(client, informer).await
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `SyncReporter`")]
    pub type Synced = SyncReporter;
}

pub(crate) mod transport {
    use crate::transport::{ListResponse, Request, Response, WatchStream};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Response`")]
    pub type Answer = Response;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ListResponse`")]
    pub type Listed = ListResponse;

    impl WatchStream {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `request_progress`")]
        pub fn ask_progress(&self) -> bool {
            self.request_progress()
        }
    }

    impl Request {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `is_write`")]
        pub fn writes(&self) -> bool {
            self.is_write()
        }
    }
}

pub(crate) mod trigger {
    use crate::trigger::{HandledIntents, Triggers};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Triggers`")]
    pub type Wakes = Triggers;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `HandledIntents`")]
    pub type Reacted = HandledIntents;

    impl Triggers {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `for_requeue`")]
        pub fn aftermath(&self) -> Triggers {
            self.for_requeue()
        }
    }

    impl HandledIntents {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `record`")]
        pub fn note(&mut self, triggers: &Triggers) {
            self.record(triggers)
        }
    }
}
