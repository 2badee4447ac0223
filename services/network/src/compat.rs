//! Former names of released items. Each module here extends the public module that it is named after.

mod agent {
    use crate::agent::Agent;
    use k8s_openapi::api::core::v1::Node;
    use trireme_client::Store;

    impl Agent {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `with_nodes`")]
        pub fn seeing(self, nodes: Store<Node>) -> Self {
            self.with_nodes(nodes)
        }
    }
}

pub(crate) mod cleanup {
    use crate::cleanup::CniDirs;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CniDirs`")]
    pub type Places = CniDirs;
}
