//! Decides what a claim or a volume needs, by the protocol between the PV controller and external provisioners.

pub(crate) mod claim;
pub(crate) mod volume;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Tells the PV controller to leave the volume's deletion to the named provisioner.
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The node that has the directory. The node affinity cannot identify it reliably: labels change and need not be
/// unique.
const NODE_ANNOTATION: &str = "local-path.trireme.io/node";
/// Holds a deleted volume until its directory is removed.
pub(crate) const FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";

pub(crate) fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}
