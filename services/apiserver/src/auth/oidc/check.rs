//! Validates an AuthenticationConfiguration, with upstream's messages.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go::quote;
use trireme_machinery::path::Path;
use url::{ParseError, Url};

use super::compile::compile;
use super::rules::Rules;
use super::settings::{Issuer, Settings};
use crate::outbound::trust;

/// The maximum number of issuers.
const MAX_ISSUERS: usize = 64;
/// The only audience match policy: one matching audience is enough.
const MATCH_ANY: &str = "MatchAny";

/// Validates the settings and compiles each issuer's rules. `own` lists the server's own issuers, which may not be
/// used.
pub(super) fn check(settings: &Settings, own: &[String]) -> Result<Vec<Rules>, String> {
    let (root, issuers) = (Path::new("jwt"), &settings.jwt);
    if issuers.len() > MAX_ISSUERS {
        return Err(field::too_many(&root, issuers.len(), MAX_ISSUERS).to_string());
    }
    let (mut errors, mut rules) = (ErrorList::new(), Vec::new());
    for (index, jwt) in issuers.iter().enumerate() {
        let at = root.index(index);
        issuer(&jwt.issuer, own, &at.child("issuer"), &mut errors);
        rules.push(compile(jwt, &at, &mut errors));
        let (url, discovery) = (&jwt.issuer.url, &jwt.issuer.discovery_url);
        let before = || issuers.iter().take(index).map(|jwt| &jwt.issuer);
        if before().any(|other| other.url == *url) {
            errors.push(field::duplicate(&at.child("issuer").child("url"), url));
        }
        if !discovery.is_empty() && before().any(|other| other.discovery_url == *discovery) {
            errors.push(field::duplicate(&at.child("issuer").child("discoveryURL"), discovery));
        }
    }
    if let Some(anonymous) = &settings.anonymous
        && !anonymous.enabled
        && !anonymous.conditions.is_empty()
    {
        let at = Path::new("anonymous").child("conditions");
        let reason = "enabled should be set to true when conditions are defined";
        errors.push(field::invalid(&at, &anonymous.conditions, reason));
    }
    if errors.is_empty() { Ok(rules) } else { Err(field::aggregate(&errors)) }
}

fn issuer(issuer: &Issuer, own: &[String], at: &Path, errors: &mut ErrorList) {
    let path = at.child("url");
    if issuer.url.is_empty() {
        errors.push(field::required(&path, ""));
    } else {
        address(&issuer.url, own, &path, errors);
    }
    let discovery = &issuer.discovery_url;
    if !discovery.is_empty() {
        let path = at.child("discoveryURL");
        if !issuer.url.is_empty() && issuer.url.trim_end_matches('/') == discovery.trim_end_matches('/') {
            errors.push(field::invalid(&path, discovery, "discoveryURL must be different from URL"));
        }
        address(discovery, &[], &path, errors);
    }
    audiences(issuer, at, errors);
    let authorities = issuer.certificate_authority.as_bytes();
    if !authorities.is_empty() && trust::verifier(authorities).is_err() {
        let reason = "data does not contain any valid RSA or ECDSA certificates";
        errors.push(field::invalid(&at.child("certificateAuthority"), "<omitted>", reason));
    }
    if !issuer.egress_selector_type.is_empty() {
        let reason = "egress selector is not supported";
        errors.push(field::invalid(&at.child("egressSelectorType"), &issuer.egress_selector_type, reason));
    }
}

fn address(text: &str, disallowed: &[String], at: &Path, errors: &mut ErrorList) {
    let mut wrong = |reason: String| errors.push(field::invalid(at, text, reason));
    if disallowed.iter().any(|issuer| issuer == text) {
        let mut disallowed = disallowed.to_vec();
        disallowed.sort();
        wrong(format!("URL must not overlap with disallowed issuers: [{}]", disallowed.join(" ")));
    }
    let url = match Url::parse(text) {
        Ok(url) => url,
        Err(ParseError::RelativeUrlWithoutBase) => return wrong("URL scheme must be https".to_owned()),
        Err(reason) => return wrong(format!("parse {}: {reason}", quote(text))),
    };
    let problems = [
        (url.scheme() != "https", "URL scheme must be https"),
        (!url.username().is_empty() || url.password().is_some(), "URL must not contain a username or password"),
        (url.query().is_some_and(|query| !query.is_empty()), "URL must not contain a query"),
        (url.fragment().is_some_and(|fragment| !fragment.is_empty()), "URL must not contain a fragment"),
    ];
    for (_, reason) in problems.into_iter().filter(|(created, _)| *created) {
        wrong(reason.to_owned());
    }
}

fn audiences(issuer: &Issuer, at: &Path, errors: &mut ErrorList) {
    let (path, audiences, policy) = (at.child("audiences"), &issuer.audiences, &issuer.audience_match_policy);
    if audiences.is_empty() {
        errors.push(field::required(&path, format!("at least one {path} is required")));
        return;
    }
    for (index, audience) in audiences.iter().enumerate() {
        if audience.is_empty() {
            errors.push(field::required(&path.index(index), ""));
        }
        if audiences.iter().take(index).any(|other| other == audience) {
            errors.push(field::duplicate(&path.index(index), audience));
        }
    }
    let reason = match (audiences.len(), policy.as_str()) {
        (_, MATCH_ANY) | (1, "") => return,
        (1, _) => "audienceMatchPolicy must be empty or MatchAny for single audience",
        _ => "audienceMatchPolicy must be MatchAny for multiple audiences",
    };
    errors.push(field::invalid(&at.child("audienceMatchPolicy"), policy, reason));
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn errors_of(jwt: &Value) -> String {
        let document =
            json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": jwt});
        let settings = Settings::parse(document.to_string().as_bytes()).unwrap();
        check(&settings, &["https://own".to_owned()]).err().unwrap_or_default()
    }

    fn with(issuer: &Value, mappings: &Value) -> Value {
        json!([{"issuer": issuer, "claimMappings": mappings}])
    }

    /// The messages that upstream's `validation_test.go` expects.
    #[test]
    fn errors_match_upstream() {
        let (issuer, username) =
            (json!({"url": "https://a", "audiences": ["x"]}), json!({"claim": "sub", "prefix": ""}));
        let right = json!({"username": username});
        assert_eq!(errors_of(&with(&issuer, &right)), "");
        for (issuer, reason) in [
            (
                json!({"url": "http://a", "audiences": ["x"]}),
                "jwt[0].issuer.url: Invalid value: \"http://a\": URL scheme must be https",
            ),
            (
                json!({"url": "https://own", "audiences": ["x"]}),
                "jwt[0].issuer.url: Invalid value: \"https://own\": URL must not overlap with disallowed issuers: [https://own]",
            ),
            (
                json!({"url": "https://a"}),
                "jwt[0].issuer.audiences: Required value: at least one jwt[0].issuer.audiences is required",
            ),
            (
                json!({"url": "https://a", "audiences": ["x", "y"]}),
                "jwt[0].issuer.audienceMatchPolicy: Invalid value: \"\": audienceMatchPolicy must be MatchAny for multiple audiences",
            ),
            (
                json!({"url": "https://a", "discoveryURL": "https://a/", "audiences": ["x"]}),
                "jwt[0].issuer.discoveryURL: Invalid value: \"https://a/\": discoveryURL must be different from URL",
            ),
        ] {
            assert_eq!(errors_of(&with(&issuer, &right)), reason);
        }
        for (mappings, reason) in [
            (json!({}), "jwt[0].claimMappings.username: Required value: claim or expression is required"),
            (
                json!({"username": {"claim": "sub"}}),
                "jwt[0].claimMappings.username.prefix: Required value: prefix is required when claim is set. It can be set to an empty string to disable prefixing",
            ),
            (
                json!({"username": {"expression": "claims.email"}}),
                "jwt[0].claimMappings.username.expression: Invalid value: \"claims.email\": claims.email_verified must be used in claimMappings.username.expression or claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in claimMappings.username.expression",
            ),
            (
                json!({"username": username, "extra": [{"key": "a.k8s.io/b", "valueExpression": "claims.b"}]}),
                "jwt[0].claimMappings.extra[0].key: Invalid value: \"a.k8s.io/b\": k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use",
            ),
        ] {
            assert_eq!(errors_of(&with(&issuer, &mappings)), reason);
        }
        let one = with(&issuer, &right);
        assert_eq!(errors_of(&json!([one[0], one[0]])), "jwt[1].issuer.url: Duplicate value: \"https://a\"");
        let verified = json!({"username": {"expression": "claims.email_verified ? claims.email : claims.sub"}});
        assert_eq!(errors_of(&with(&issuer, &verified)), "");
    }

    #[test]
    fn rules_must_be_boolean() {
        let issuer = json!({"url": "https://a", "audiences": ["x"]});
        let rules = |claims: Value, users: Value| {
            let mappings = json!({"username": {"claim": "sub", "prefix": ""}});
            errors_of(&json!([{
                "issuer": issuer, "claimMappings": mappings, "claimValidationRules": claims, "userValidationRules": users,
            }]))
        };
        assert_eq!(
            rules(json!([{"expression": "claims.hd == 'a'"}]), json!([{"expression": "user.username != ''"}])),
            ""
        );
        let reason = rules(json!([{"expression": "claims.hd"}]), json!([]));
        assert_eq!(
            reason,
            "jwt[0].claimValidationRules[0].expression: Invalid value: \"claims.hd\": must evaluate to bool"
        );
        let reason = rules(json!([]), json!([{"expression": "user.nope == ''"}]));
        assert!(reason.contains("compilation failed: ERROR: <input>:1:5: undefined field 'nope'"), "{reason}");
        let reason = rules(json!([{"claim": "a", "message": "m"}]), json!([]));
        assert!(reason.ends_with("may not be specified when claim is set"), "{reason}");
    }
}
