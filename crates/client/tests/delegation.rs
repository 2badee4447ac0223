//! Delegated authentication and authorization.

use trireme_service::access::{Caller, RequestAttributes, Reviews};

use crate::{Fixture, over_both_transports};

over_both_transports!(authenticates_a_token, authorizes_a_path);

async fn authenticates_a_token(fixture: Fixture) {
    let caller = fixture.client.caller("token-of-alice").await.unwrap().unwrap();
    assert_eq!((caller.name.as_str(), caller.groups.as_slice()), ("alice", ["ops".to_owned()].as_slice()));
    assert_eq!(fixture.client.caller("stolen").await, Err("invalid bearer token".to_owned()));
}

async fn authorizes_a_path(fixture: Fixture) {
    let caller = |name: &str| Caller { name: name.to_owned(), ..Caller::default() };
    let get = |path: &str| RequestAttributes::Path { verb: "get".to_owned(), path: path.to_owned() };
    for (name, path, allowed) in
        [("alice", "/metrics", true), ("alice", "/debug/spans", false), ("bob", "/metrics", false)]
    {
        assert_eq!(fixture.client.allows(&caller(name), &get(path)).await.unwrap(), allowed, "{name} {path}");
    }
}
