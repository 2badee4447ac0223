//! Impersonation: `Impersonate-User`, `-Uid`, `-Group` and `-Extra-*`.
//!
//! Five modes are tried from the narrowest to the widest, and the first that is allowed applies. A constrained mode
//! needs two permissions: to impersonate the user in that mode, and to perform the request while doing so
//! (`impersonate-on:<mode>:<verb>`). The legacy mode needs only `impersonate`. A denial reports the first applicable
//! mode.

use std::collections::BTreeMap;

use trireme_machinery::go::quote;
use trireme_machinery::names;
use trireme_machinery::status::Status;
use trireme_service::access::{decode_extra_key, strip_prefix_ignore_case};

use super::attributes::Attributes;
use super::authorizer::{Decider, forbidden};
use crate::types::UserInfo;
use crate::types::user::{
    ANONYMOUS, AUTHENTICATED, MASTERS, NODE_PREFIX, NODES, UNAUTHENTICATED, extra, quoted_list, service_account_groups,
    split_service_account,
};

const AUTHENTICATION: &str = "authentication.k8s.io";
/// With at least this many values, a single wildcard check is tried first.
const WILDCARD_THRESHOLD: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
    Legacy,
}

const MODES: [Mode; 5] =
    [Mode::AssociatedNode, Mode::ArbitraryNode, Mode::ServiceAccount, Mode::UserInfo, Mode::Legacy];

/// The user that a caller impersonates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Impersonated {
    /// The impersonated user.
    pub(crate) user: UserInfo,
    /// The verb of the constrained mode that allows it; empty for the legacy one.
    pub(crate) constraint: String,
}

/// The user that the headers request, if any, provided that `caller` may impersonate it.
pub(crate) fn impersonated_user(
    decider: &Decider,
    caller: &UserInfo,
    attributes: &Attributes<'_>,
    headers: &[(String, String)],
) -> Result<Option<Impersonated>, Status> {
    let Some(requested) = parse_headers(headers)? else { return Ok(None) };
    let mut first_error = None;
    for mode in MODES.into_iter().filter(|mode| mode.applies(&requested, caller)) {
        let attempt = Attempt { decider, caller, mode };
        match attempt.check(&requested, attributes) {
            Ok(user) => {
                let constraint = if mode == Mode::Legacy { String::new() } else { mode.verb() };
                return Ok(Some(Impersonated { user, constraint }));
            }
            Err(error) => _ = first_error.get_or_insert(error),
        }
    }
    Err(first_error.unwrap_or_else(|| Status::internal("all impersonation modes failed")))
}

/// Parses the impersonation headers; `None` if there are none.
fn parse_headers(headers: &[(String, String)]) -> Result<Option<UserInfo>, Status> {
    let mut user = UserInfo::default();
    for (name, value) in headers {
        if name.eq_ignore_ascii_case("impersonate-user") {
            user.name.clone_from(value);
        } else if name.eq_ignore_ascii_case("impersonate-uid") {
            user.uid.clone_from(value);
        } else if name.eq_ignore_ascii_case("impersonate-group") {
            user.groups.push(value.clone());
        } else if let Some(key) = strip_prefix_ignore_case(name, "impersonate-extra-") {
            user.extra.entry(decode_extra_key(key)).or_default().push(value.clone());
        }
    }
    if !user.name.is_empty() {
        return Ok(Some(user));
    }
    if user == UserInfo::default() {
        return Ok(None);
    }
    Err(Status::bad_request(format!("requested {} without impersonating a user name", go_syntax(&user))))
}

/// The user as Go's `%#v` prints it.
fn go_syntax(user: &UserInfo) -> String {
    let list = |items: &[String]| {
        let items: Vec<String> = items.iter().map(|item| quote(item)).collect();
        format!("[]string{{{}}}", items.join(", "))
    };
    let groups = if user.groups.is_empty() { "[]string(nil)".to_owned() } else { list(&user.groups) };
    let extra = if user.extra.is_empty() {
        "map[string][]string(nil)".to_owned()
    } else {
        let entries: Vec<String> = user.extra.iter().map(|(k, v)| format!("{}:{}", quote(k), list(v))).collect();
        format!("map[string][]string{{{}}}", entries.join(", "))
    };
    let (name, uid) = (quote(&user.name), quote(&user.uid));
    format!("&user.DefaultInfo{{Name:{name}, UID:{uid}, Groups:{groups}, Extra:{extra}}}")
}

fn node_of(user: &str) -> Option<&str> {
    user.strip_prefix(NODE_PREFIX).filter(|name| names::is_dns1123_subdomain(name).is_empty())
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Self::AssociatedNode => "associated-node",
            Self::ArbitraryNode => "arbitrary-node",
            Self::ServiceAccount => "serviceaccount",
            Self::UserInfo => "user-info",
            Self::Legacy => "",
        }
    }

    fn verb(self) -> String {
        if self == Self::Legacy { "impersonate".to_owned() } else { format!("impersonate:{}", self.name()) }
    }

    fn applies(self, requested: &UserInfo, caller: &UserInfo) -> bool {
        let only_name = requested.uid.is_empty() && requested.groups.is_empty() && requested.extra.is_empty();
        let node = node_of(&requested.name);
        let account = split_service_account(&requested.name);
        match self {
            Self::AssociatedNode => {
                only_name
                    && node.is_some()
                    && caller.service_account().is_some()
                    && caller.extra_value(extra::NODE_NAME) == node
            }
            Self::ArbitraryNode => only_name && node.is_some(),
            Self::ServiceAccount => only_name && account.is_some(),
            Self::UserInfo => node.is_none() && account.is_none(),
            Self::Legacy => true,
        }
    }
}

/// Checks whether one mode allows a caller to impersonate the requested user.
struct Attempt<'a> {
    decider: &'a Decider,
    caller: &'a UserInfo,
    mode: Mode,
}

impl Attempt<'_> {
    fn check(&self, requested: &UserInfo, attributes: &Attributes<'_>) -> Result<UserInfo, Status> {
        let constrained = self.mode != Mode::Legacy;
        let verb = self.mode.verb();
        if constrained {
            let request_verb = format!("impersonate-on:{}:{}", self.mode.name(), attributes.verb);
            self.authorize(Attributes { verb: &request_verb, ..*attributes })?;
        }
        let group = if constrained { AUTHENTICATION } else { "" };
        let mut user = requested.clone();
        self.check_name(&verb, group, requested, &mut user)?;
        if !requested.uid.is_empty() {
            self.authorize(Attributes::resource(&verb, AUTHENTICATION, "uids").for_object("", &requested.uid))?;
        }
        self.check_groups(&verb, group, &requested.groups)?;
        self.check_extra(&verb, &requested.extra)?;
        if user.name == ANONYMOUS {
            user.ensure_group(UNAUTHENTICATED);
        } else if !user.in_group(UNAUTHENTICATED) {
            user.ensure_group(AUTHENTICATED);
        }
        Ok(user)
    }

    fn authorize(&self, attributes: Attributes<'_>) -> Result<(), Status> {
        let decision = self.decider.authorize(self.caller, &attributes);
        if decision.allowed() {
            return Ok(());
        }
        let reason = match decision.error {
            None => decision.reason,
            Some(error) if decision.reason.is_empty() => error,
            Some(error) => format!("{error}: {}", decision.reason),
        };
        Err(forbidden(self.caller, &attributes, &reason))
    }

    fn check_name(&self, verb: &str, group: &str, requested: &UserInfo, user: &mut UserInfo) -> Result<(), Status> {
        let mut attributes = Attributes::resource(verb, group, "users").for_object("", &requested.name);
        let mut user_kind = "node";
        if self.mode != Mode::Legacy
            && let Some(node) = node_of(&requested.name)
        {
            attributes.resource = "nodes";
            // The check must hold for any node, since it is the association that limits this mode.
            attributes.name = if self.mode == Mode::AssociatedNode { "*" } else { node };
            user.groups = vec![NODES.to_owned()];
        } else if let Some((namespace, name)) = split_service_account(&requested.name) {
            attributes.resource = "serviceaccounts";
            attributes = attributes.for_object(namespace, name);
            user_kind = "service account";
            if requested.groups.is_empty() {
                user.groups = service_account_groups(namespace);
            }
        } else {
            return self.authorize(attributes);
        }
        if self.mode != Mode::Legacy && !requested.groups.is_empty() {
            let reason = format!(
                "when impersonating a {user_kind}, cannot impersonate groups {}",
                quoted_list(&requested.groups)
            );
            return Err(forbidden(self.caller, &attributes, &reason));
        }
        self.authorize(attributes)
    }

    fn check_groups(&self, verb: &str, api_group: &str, groups: &[String]) -> Result<(), Status> {
        let access = Attributes::resource(verb, api_group, "groups");
        if self.mode != Mode::Legacy {
            if groups.iter().any(String::is_empty) {
                return Err(forbidden(self.caller, &access, "impersonating the empty string group is not allowed"));
            }
            if groups.iter().any(|group| group == MASTERS) {
                let access = access.for_object("", MASTERS);
                return Err(forbidden(self.caller, &access, "impersonating the system:masters group is not allowed"));
            }
            if groups.len() >= WILDCARD_THRESHOLD && self.authorize(access.for_object("", "*")).is_ok() {
                return Ok(());
            }
        }
        groups.iter().try_for_each(|group| self.authorize(access.for_object("", group)))
    }

    fn check_extra(&self, verb: &str, extra: &BTreeMap<String, Vec<String>>) -> Result<(), Status> {
        let access = Attributes::resource(verb, AUTHENTICATION, "userextras");
        if self.mode != Mode::Legacy {
            if extra.values().flatten().any(String::is_empty) {
                let reason = "impersonating the empty string value in extra is not allowed";
                return Err(forbidden(self.caller, &access, reason));
            }
            let count: usize = extra.values().map(Vec::len).sum();
            if count >= WILDCARD_THRESHOLD
                && self.authorize(Attributes { subresource: "*", name: "*", ..access }).is_ok()
            {
                return Ok(());
            }
        }
        for (key, values) in extra {
            for value in values {
                self.authorize(Attributes { subresource: key, name: value, ..access })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn groups_need_a_user() {
        let error = parse_headers(&[header("Impersonate-Group", "g")]).unwrap_err();
        assert_eq!(
            error.message,
            "requested &user.DefaultInfo{Name:\"\", UID:\"\", Groups:[]string{\"g\"}, \
             Extra:map[string][]string(nil)} without impersonating a user name"
        );
    }

    #[test]
    fn reads_all_headers() {
        let headers = [
            header("impersonate-user", "a"),
            header("Impersonate-Group", "g1"),
            header("Impersonate-Group", "g2"),
            header("Impersonate-Extra-Example.com%2Fscopes", "view"),
        ];
        let user = parse_headers(&headers).unwrap().unwrap();
        assert_eq!(user.groups, ["g1", "g2"]);
        assert_eq!(user.extra["example.com/scopes"], ["view"]);
        assert_eq!(parse_headers(&[header("accept", "x")]).unwrap(), None);
    }
}
