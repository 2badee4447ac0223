//! The parsers of request bodies, as the targets in `fuzz/` call them.

use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::status::Status;

use crate::types::{Context, Request, RequestInfo, UserInfo};
use crate::{input, pipeline};

/// Decodes the body of a request that creates an object.
pub fn decode(kind: &Kind, body: &[u8], content_type: &str) -> Result<Value, Status> {
    let (context, request) = request("create", kind, body, content_type);
    input::decode::body(&context, kind, &request)
}

/// Applies the body of a request that patches `old`.
pub fn patch(kind: &Kind, body: &[u8], content_type: &str, old: &Value) -> Result<Value, Status> {
    let (context, request) = request("patch", kind, body, content_type);
    pipeline::apply_patch(&context, kind, &request, old)
}

fn request(verb: &str, kind: &Kind, body: &[u8], content_type: &str) -> (Context, Request) {
    let info = RequestInfo::resource(verb, &kind.group, &kind.version, &kind.plural);
    let context = Context::new(info.clone(), UserInfo::default());
    let request = Request { info, body: body.to_vec().into(), content_type: content_type.into(), ..Request::default() };
    (context, request)
}
