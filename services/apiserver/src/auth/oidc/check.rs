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

/// Validates the settings and compiles each issuer's rules. `disallowed` lists the server's own issuers, which may not
/// be used.
pub(super) fn validate_and_compile(settings: &Settings, disallowed: &[String]) -> Result<Vec<Rules>, String> {
    let (root, issuers) = (Path::new("jwt"), &settings.jwt);
    if issuers.len() > MAX_ISSUERS {
        return Err(field::too_many(&root, issuers.len(), MAX_ISSUERS).to_string());
    }
    let (mut errors, mut rules) = (ErrorList::new(), Vec::new());
    for (index, jwt) in issuers.iter().enumerate() {
        let jwt_path = root.index(index);
        validate_issuer(&jwt.issuer, disallowed, &jwt_path.child("issuer"), &mut errors);
        rules.push(compile(jwt, &jwt_path, &mut errors));
        let (url, discovery) = (&jwt.issuer.url, &jwt.issuer.discovery_url);
        let earlier = || issuers.iter().take(index).map(|jwt| &jwt.issuer);
        if earlier().any(|other| other.url == *url) {
            errors.push(field::duplicate(&jwt_path.child("issuer").child("url"), url));
        }
        if !discovery.is_empty() && earlier().any(|other| other.discovery_url == *discovery) {
            errors.push(field::duplicate(&jwt_path.child("issuer").child("discoveryURL"), discovery));
        }
    }
    if let Some(anonymous) = &settings.anonymous
        && !anonymous.enabled
        && !anonymous.conditions.is_empty()
    {
        let path = Path::new("anonymous").child("conditions");
        let reason = "enabled should be set to true when conditions are defined";
        errors.push(field::invalid(&path, &anonymous.conditions, reason));
    }
    if errors.is_empty() { Ok(rules) } else { Err(field::aggregate(&errors)) }
}

fn validate_issuer(issuer: &Issuer, disallowed: &[String], parent: &Path, errors: &mut ErrorList) {
    let path = parent.child("url");
    if issuer.url.is_empty() {
        errors.push(field::required(&path, ""));
    } else {
        validate_url(&issuer.url, disallowed, &path, errors);
    }
    let discovery = &issuer.discovery_url;
    if !discovery.is_empty() {
        let path = parent.child("discoveryURL");
        if !issuer.url.is_empty() && issuer.url.trim_end_matches('/') == discovery.trim_end_matches('/') {
            errors.push(field::invalid(&path, discovery, "discoveryURL must be different from URL"));
        }
        validate_url(discovery, &[], &path, errors);
    }
    validate_audiences(issuer, parent, errors);
    let ca_bundle = issuer.certificate_authority.as_bytes();
    if !ca_bundle.is_empty() && trust::verifier(ca_bundle).is_err() {
        let reason = "data does not contain any valid RSA or ECDSA certificates";
        errors.push(field::invalid(&parent.child("certificateAuthority"), "<omitted>", reason));
    }
    if !issuer.egress_selector_type.is_empty() {
        let reason = "egress selector is not supported";
        errors.push(field::invalid(&parent.child("egressSelectorType"), &issuer.egress_selector_type, reason));
    }
}

fn validate_url(text: &str, disallowed: &[String], path: &Path, errors: &mut ErrorList) {
    let mut invalid = |reason: String| errors.push(field::invalid(path, text, reason));
    if disallowed.iter().any(|issuer| issuer == text) {
        let mut disallowed = disallowed.to_vec();
        disallowed.sort();
        invalid(format!("URL must not overlap with disallowed issuers: [{}]", disallowed.join(" ")));
    }
    let url = match Url::parse(text) {
        Ok(url) => url,
        Err(ParseError::RelativeUrlWithoutBase) => return invalid("URL scheme must be https".to_owned()),
        Err(reason) => return invalid(format!("parse {}: {reason}", quote(text))),
    };
    let problems = [
        (url.scheme() != "https", "URL scheme must be https"),
        (!url.username().is_empty() || url.password().is_some(), "URL must not contain a username or password"),
        (url.query().is_some_and(|query| !query.is_empty()), "URL must not contain a query"),
        (url.fragment().is_some_and(|fragment| !fragment.is_empty()), "URL must not contain a fragment"),
    ];
    for (_, reason) in problems.into_iter().filter(|(failed, _)| *failed) {
        invalid(reason.to_owned());
    }
}

fn validate_audiences(issuer: &Issuer, parent: &Path, errors: &mut ErrorList) {
    let (path, audiences, policy) = (parent.child("audiences"), &issuer.audiences, &issuer.audience_match_policy);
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
    errors.push(field::invalid(&parent.child("audienceMatchPolicy"), policy, reason));
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn errors_of(jwt: &Value) -> String {
        let document =
            json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": jwt});
        let settings = Settings::parse(document.to_string().as_bytes()).unwrap();
        validate_and_compile(&settings, &["https://own".to_owned()]).err().unwrap_or_default()
    }

    fn jwt(issuer: &Value, mappings: &Value) -> Value {
        json!([{"issuer": issuer, "claimMappings": mappings}])
    }

    /// The messages that upstream's `validation_test.go` expects.
    #[test]
    fn errors_match_upstream() {
        let (issuer, username) =
            (json!({"url": "https://a", "audiences": ["x"]}), json!({"claim": "sub", "prefix": ""}));
        let valid = json!({"username": username});
        assert_eq!(errors_of(&jwt(&issuer, &valid)), "");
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
            assert_eq!(errors_of(&jwt(&issuer, &valid)), reason);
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
            assert_eq!(errors_of(&jwt(&issuer, &mappings)), reason);
        }
        let single = jwt(&issuer, &valid);
        assert_eq!(errors_of(&json!([single[0], single[0]])), "jwt[1].issuer.url: Duplicate value: \"https://a\"");
        let verified = json!({"username": {"expression": "claims.email_verified ? claims.email : claims.sub"}});
        assert_eq!(errors_of(&jwt(&issuer, &verified)), "");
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
