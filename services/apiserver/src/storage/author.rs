//! Records the author of a write. It is stored in the write's own transaction, so the change feed has it for every
//! acknowledged write, whether or not the request was traced or audited.

use bytes::Bytes;
use serde::Serialize;
use trireme_machinery::infallible;

use super::txn::Change;
use crate::types::Context;

/// The key that every attributed transaction overwrites. Its versions last until compaction, like those of the objects.
pub(crate) const KEY: &str = "trireme_author_key";

/// The value of [`KEY`], as JSON.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Author<'a> {
    user: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    impersonator: Option<&'a str>,
    time_micros: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
}

/// The change that attributes a transaction to this request.
pub(crate) fn attribution_write(context: &Context, traceparent: Option<String>) -> Change {
    let author = Author {
        user: &context.user.name,
        impersonator: context.impersonator.as_ref().map(|impersonator| impersonator.user.name.as_str()),
        time_micros: jiff::Timestamp::now().as_microsecond(),
        traceparent,
    };
    let value = Bytes::from(infallible::to_vec(&author));
    Change { key: KEY.to_owned(), expected_revision: None, value: Some(value), lease: 0, cause: None }
}
