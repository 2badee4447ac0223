//! Former names of released items. Each module here extends the public module that it is named after.

pub(crate) mod forward {
    use crate::forward::{Forwarder, Response};
    use hickory_proto::rr::{Name, RecordType};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Response`")]
    pub type Told = Response;

    impl Forwarder {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `watch_resolv_conf`")]
        pub async fn follow(&self) {
            self.watch_resolv_conf().await
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `lookup`")]
        pub async fn ask(&self, name: &Name, kind: RecordType) -> Response {
            self.lookup(name, kind).await
        }
    }
}

pub(crate) mod register {
    use crate::Error;
    use crate::register::{Instance, Registrar};
    use trireme_service::health::Flag;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Instance`")]
    pub type Place = Instance;

    impl Registrar {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `run`")]
        pub async fn keep(&mut self, registered: &Flag) {
            self.run(registered).await
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `reconcile`")]
        pub async fn round(&mut self) -> Result<(), Error> {
            self.reconcile().await
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `deregister`")]
        pub async fn leave(&self) -> Result<(), Error> {
            self.deregister().await
        }
    }
}

pub(crate) mod server {
    use crate::server::DnsHandler;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `DnsHandler`")]
    pub type Names = DnsHandler;
}

pub(crate) mod view {
    use crate::view::{ClusterState, Informers, parse_address_label};
    use std::net::IpAddr;
    use trireme_client::Client;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ClusterState`")]
    pub type World = ClusterState;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `parse_address_label`")]
    pub fn labelled_address(label: &str) -> Option<IpAddr> {
        parse_address_label(label)
    }

    impl Informers {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `state`")]
        pub fn world(&self) -> ClusterState {
            self.state()
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `sync_to_latest`")]
        pub async fn seen(&self, client: &Client) -> i64 {
            self.sync_to_latest(client).await
        }
    }
}
