//! Defaults for device requests and taints.

use jiff::Timestamp;
use trireme_machinery::schema::DefaultFn;

use crate::defaults::{Object, set_if_absent, set_if_empty, text};

/// The defaulting functions, by type name.
pub(crate) const DEFAULTS: &[(&str, DefaultFn)] = &[
    ("resource.v1.ExactDeviceRequest", request),
    ("resource.v1.DeviceSubRequest", request),
    ("resource.v1.DeviceTaint", taint),
];

fn request(request: &mut Object) {
    set_if_empty(request, "allocationMode", "ExactCount");
    if text(request, "allocationMode") == "ExactCount" {
        set_if_empty(request, "count", 1);
    }
}

fn taint(taint: &mut Object) {
    set_if_absent(taint, "timeAdded", Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
}
