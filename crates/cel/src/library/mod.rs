//! The functions that Kubernetes 1.37 offers to new expressions (`k8s.io/apiserver/pkg/cel/environment`).
//!
//! | module | source |
//! |---|---|
//! | [`standard`], [`conversions`], [`times`], [`optionals`] | the language itself |
//! | [`strings`], [`lists`], [`sets`], [`formatting`] | cel-go's extensions |
//! | [`kubernetes`] | Kubernetes' own |

mod conversions;
pub(crate) mod formatting;
mod kubernetes;
mod lists;
mod optionals;
mod sets;
mod standard;
mod strings;
mod times;

pub use kubernetes::authorizer;
pub use kubernetes::semver::semver;
pub use kubernetes::urls::is_request_uri;

use jiff::Timestamp;
use trireme_machinery::{duration as go_duration, time};

use crate::error::Error;
use crate::function::Function;

/// All library functions.
pub(crate) fn functions() -> Vec<Function> {
    let mut functions = standard::functions();
    for group in [
        conversions::functions(),
        times::functions(),
        optionals::functions(),
        strings::functions(),
        formatting::functions(),
        lists::functions(),
        sets::functions(),
        kubernetes::functions(),
    ] {
        functions.extend(group);
    }
    functions
}

/// Parses a duration such as `1h30m` into nanoseconds.
pub(crate) fn parse_duration(text: &str) -> Result<i64, Error> {
    go_duration::parse(text).map_err(|_| Error::conversion("string", "google.protobuf.Duration"))
}

/// Parses an RFC 3339 timestamp.
pub(crate) fn parse_timestamp(text: &str) -> Result<Timestamp, Error> {
    let at = time::parse(text).map_err(|_| Error::conversion("string", "google.protobuf.Timestamp"))?;
    if is_timestamp_in_range(at) { Ok(at) } else { Err(Error::evaluate("timestamp overflow")) }
}

/// Whether a timestamp is in CEL's range, from year 1 to year 9999.
fn is_timestamp_in_range(at: Timestamp) -> bool {
    (-62_135_596_800..=253_402_300_799).contains(&at.as_second())
}
