//! Why the kubelet does not run a Pod that is bound to its node.

use std::fmt;

/// The kubelet's decision to fail a Pod without running it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) reason: Reason,
    /// The message of the Pod's event, and the end of the message of its status.
    pub(crate) message: String,
}

/// The cause of a [`Rejection`]. It is displayed as the reason that upstream's kubelet reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The node has too little of this resource left.
    OutOf(String),
    NodePorts,
    NodeAffinity,
    TaintToleration,
    /// The node has a pressure condition.
    Pressure,
    Sysctl,
    AppArmor,
    GroupsPolicy,
    OsLabel,
    OsField,
    AttachLimit,
}

impl Rejection {
    pub(crate) fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OutOf(resource) => return write!(f, "OutOf{resource}"),
            Self::NodePorts => "NodePorts",
            Self::NodeAffinity => "NodeAffinity",
            Self::TaintToleration => "TaintToleration",
            Self::Pressure => "Evicted",
            Self::Sysctl => "SysctlForbidden",
            Self::AppArmor => "AppArmor",
            Self::GroupsPolicy => "SupplementalGroupsPolicyNotSupported",
            Self::OsLabel => "PodOSSelectorNodeLabelDoesNotMatch",
            Self::OsField => "PodOSNotSupported",
            Self::AttachLimit => "VolumeAttachmentLimitExceeded",
        })
    }
}
