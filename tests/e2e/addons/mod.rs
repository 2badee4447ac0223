//! The add-ons of `trireme up`.

mod manifests;
