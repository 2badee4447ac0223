//! The gRPC protocols of Trireme, compiled from the `.proto` files in this crate's directory.
//!
//! Public protocols (etcd v3, CRI v1) are declared only as far as this project uses them. Message names and field
//! numbers come from the protocol; the comments are original.
#![allow(missing_docs, clippy::large_enum_variant, clippy::doc_markdown)]

/// The encoded `FileDescriptorSet` of all protocols.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The API server's gRPC endpoint.
pub mod resources {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("trireme.resources.v1");
    }
}

/// etcd v3: versions of keys and their events.
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// etcd v3: the client API.
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// Packages that the etcd modules refer to by path.
pub mod trireme {
    use crate::resources;

    /// The stream of a component's writes to an API server.
    pub mod writes {
        /// Version 1.
        pub mod v1 {
            tonic::include_proto!("trireme.writes.v1");

            /// The most writes of one stream that may lack their outcome. A further one ends the stream.
            pub const MAX_WRITES_IN_FLIGHT: usize = 128;
            /// The maximum size of a [`Write`]. A larger one would delay the others, and must be a unary call.
            pub const MAX_WRITE_BYTES: usize = 32 << 10;
        }
    }
    /// The API of a machine's agent.
    pub mod agent {
        /// Version 1.
        pub mod v1 {
            tonic::include_proto!("trireme.agent.v1");
        }
    }
    /// The store's own protocol.
    pub mod store {
        /// Version 1.
        pub mod v1 {
            tonic::include_proto!("trireme.store.v1");

            /// The metadata key with which a transaction may exceed the store's quota. etcd ignores it.
            pub const QUOTA_METADATA: &str = "trireme-quota";
            /// The transaction is needed to free space, and may use the reserve above the quota.
            pub const QUOTA_RESERVE: &str = "reserve";
            /// The transaction itself frees space, and is always accepted.
            pub const QUOTA_EXEMPT: &str = "exempt";
        }
    }
    /// The statistics of the store's actors.
    pub mod actors {
        /// Version 1.
        pub mod v1 {
            tonic::include_proto!("trireme.actors.v1");
        }
    }
    /// The collection of the store's spans.
    pub mod spans {
        /// Version 1.
        pub mod v1 {
            tonic::include_proto!("trireme.spans.v1");
        }
    }
    /// The stream of an API server's calls to the store.
    pub mod multiplex {
        /// Version 1.
        pub mod v1 {
            tonic::include_proto!("trireme.multiplex.v1");

            /// The number of calls of one stream that are handled concurrently. Further ones wait.
            pub const MAX_CALLS_IN_FLIGHT: usize = 4096;
        }
    }
    /// The forwarding of writes from store members to their leader.
    pub mod forward {
        /// Version 1.
        pub mod v1 {
            tonic::include_proto!("trireme.forward.v1");
        }
    }
    /// The protocol between store members.
    pub mod raft {
        /// Version 1.
        pub mod v1 {
            tonic::include_proto!("trireme.raft.v1");
        }
    }
}

pub use trireme::{forward, raft, store};

/// The Node service of the Container Storage Interface.
pub mod csi {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("csi.v1");
    }
}

/// The protocol between a kubelet and a device plugin.
pub mod deviceplugin {
    tonic::include_proto!("v1beta1");
}

/// The protocol between a kubelet and a driver for dynamic resource allocation.
pub mod dra {
    tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1");
}

/// A kubelet's list of the devices of its containers.
pub mod podresources {
    tonic::include_proto!("v1");
}

/// The registration of plugins with a kubelet.
pub mod pluginregistration {
    tonic::include_proto!("pluginregistration");
}

/// KMS v2, the interface between an API server and a key management plugin.
pub mod kms {
    /// Version 2.
    pub mod v2 {
        tonic::include_proto!("v2");
    }
}

/// CRI v1, the interface between a kubelet and a container runtime.
pub mod runtime {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("runtime.v1");
    }
}
