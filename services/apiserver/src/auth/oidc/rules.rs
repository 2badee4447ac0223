//! Maps a token's claims to a user, and validates both.

use std::collections::BTreeMap;

use serde_json::{Map as Object, Value, json};
use trireme_cel::{Interrupt, Key, Map, Meter, Program, Value as Cel, escape, from_json, limit, unescape};
use trireme_machinery::codec::json::kind_of;
use trireme_machinery::go::quote;

use crate::auth::EVALUATION_TIMEOUT;
use crate::types::UserInfo;
use crate::types::user::extra;

/// A token's claims.
pub(super) type Claims = Object<String, Value>;

/// The error for an expression that returns the wrong type for groups and similar lists.
const NOT_STRINGS: &str = "expression must return a string or a list of strings";

/// An issuer's claim mappings and validation rules.
#[derive(Default)]
pub(super) struct Rules {
    pub(super) username: Source,
    pub(super) groups: Source,
    pub(super) uid: Source,
    pub(super) extra: Vec<(String, Program)>,
    /// Required claims and their values.
    pub(super) required_claims: Vec<(String, String)>,
    /// Claim validation rules.
    pub(super) claim_rules: Vec<Condition>,
    /// User validation rules.
    pub(super) user_rules: Vec<Condition>,
    /// Whether expressions name fields in the escaped form, as `a__dot__b`.
    pub(super) uses_escaped_names: bool,
}

/// The source of a user attribute.
#[derive(Default)]
pub(super) enum Source {
    #[default]
    Unset,
    Claim {
        name: String,
        prefix: String,
    },
    Expression(Program),
}

/// An expression that must be true, and the message if it is not.
pub(super) struct Condition {
    pub(super) program: Program,
    pub(super) message: String,
}

impl Rules {
    /// Maps the claims to a user. The error messages are upstream's.
    pub(super) fn user(&self, claims: &Claims) -> Result<UserInfo, String> {
        let cel_claims = self.to_cel_map(claims);
        let user = UserInfo {
            name: self.username(claims, &cel_claims)?,
            groups: self.groups(claims, &cel_claims)?,
            uid: self.uid(claims, &cel_claims)?,
            extra: self.extra(claims, &cel_claims)?,
        };
        for (claim, required) in &self.required_claims {
            if !claims.contains_key(claim) {
                return Err(format!("oidc: required claim {claim} not present in ID token"));
            }
            let found = text(claims.get(claim)).map_err(|reason| format!("oidc: parse claim {claim}: {reason}"))?;
            if found != *required {
                let values = format!("Got = {found}, want = {required}");
                return Err(format!("oidc: required claim {claim} value does not match. {values}"));
            }
        }
        check_conditions(&self.claim_rules, "claims", &cel_claims)
            .map_err(|reason| format!("oidc: error evaluating claim validation expression: {reason}"))?;
        if !self.user_rules.is_empty() {
            let user_info = json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
            check_conditions(&self.user_rules, "user", &self.to_cel(&user_info))
                .map_err(|reason| format!("oidc: error evaluating user info validation rule: {reason}"))?;
        }
        Ok(user)
    }

    fn username(&self, claims: &Claims, cel_claims: &Cel) -> Result<String, String> {
        let (name, prefix) = match &self.username {
            Source::Claim { name, prefix } => (name, prefix),
            Source::Expression(program) => {
                let eval_error = |reason: String| format!("oidc: error evaluating username claim expression: {reason}");
                return match evaluate(program, "claims", cel_claims).map_err(eval_error)? {
                    Cel::String(text) if text.is_empty() => {
                        Err("oidc: empty username via CEL expression is not allowed".to_owned())
                    }
                    Cel::String(text) => Ok(text.to_string()),
                    _ => Err(eval_error("username claim expression must return a string".to_owned())),
                };
            }
            Source::Unset => return Err("oidc: no username claim or expression is configured".to_owned()),
        };
        let found = text(claims.get(name))
            .map_err(|reason| format!("oidc: parse username claims {}: {reason}", quote(name)))?;
        if name == "email" {
            match claims.get("email_verified") {
                None | Some(Value::Bool(true)) => {}
                Some(Value::Bool(false) | Value::Null) => return Err("oidc: email not verified".to_owned()),
                Some(other) => {
                    let reason = format!("json: cannot unmarshal {} into Go value of type bool", kind_of(other));
                    return Err(format!("oidc: parse 'email_verified' claim: {reason}"));
                }
            }
        }
        Ok(format!("{prefix}{found}"))
    }

    fn groups(&self, claims: &Claims, cel_claims: &Cel) -> Result<Vec<String>, String> {
        match &self.groups {
            Source::Unset => Ok(Vec::new()),
            Source::Claim { name, prefix } => {
                let Some(groups) = claims.get(name) else { return Ok(Vec::new()) };
                let groups = string_or_list(groups)
                    .map_err(|reason| format!("oidc: parse groups claim {}: {reason}", quote(name)))?;
                Ok(groups.into_iter().map(|group| format!("{prefix}{group}")).collect())
            }
            Source::Expression(program) => evaluate(program, "claims", cel_claims)
                .and_then(|result| result_strings(&result))
                .map_err(|reason| format!("oidc: error evaluating group claim expression: {reason}")),
        }
    }

    fn uid(&self, claims: &Claims, cel_claims: &Cel) -> Result<String, String> {
        match &self.uid {
            Source::Unset => Ok(String::new()),
            Source::Claim { name, .. } => {
                text(claims.get(name)).map_err(|reason| format!("oidc: parse uid claim {}: {reason}", quote(name)))
            }
            Source::Expression(program) => {
                let eval_error = |reason: String| format!("oidc: error evaluating uid claim expression: {reason}");
                match evaluate(program, "claims", cel_claims).map_err(eval_error)? {
                    Cel::String(text) => Ok(text.to_string()),
                    _ => Err(eval_error("uid claim expression must return a string".to_owned())),
                }
            }
        }
    }

    fn extra(&self, claims: &Claims, cel_claims: &Cel) -> Result<BTreeMap<String, Vec<String>>, String> {
        let mut extras = BTreeMap::new();
        if let Some(id) = claims.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty()) {
            extras.insert(extra::CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, program) in &self.extra {
            let values = result_strings(&evaluate(program, "claims", cel_claims)?).map_err(|reason| {
                format!("oidc: error evaluating extra claim expression: {}: {reason}", program.source())
            })?;
            if !values.is_empty() {
                extras.insert(key.clone(), values);
            }
        }
        Ok(extras)
    }

    /// JSON as upstream's expressions see it: every number is a `double`.
    fn to_cel(&self, json: &Value) -> Cel {
        match json {
            Value::Number(number) => Cel::Double(number.as_f64().unwrap_or(f64::NAN)),
            Value::Array(items) => Cel::list(items.iter().map(|item| self.to_cel(item)).collect()),
            Value::Object(fields) => self.to_cel_map(fields),
            other => from_json(other),
        }
    }

    /// Exposes fields by name, and by escaped name too if any expression uses that form.
    fn to_cel_map(&self, fields: &Claims) -> Cel {
        let mut entries = BTreeMap::new();
        for (name, field) in fields {
            let field = self.to_cel(field);
            if self.uses_escaped_names
                && let Some(escaped_name) = escape(name)
            {
                entries.insert(Key::String(escaped_name.into()), field.clone());
            }
            // An escaped name refers to the unescaped field, even if a field with that literal name exists.
            if !self.uses_escaped_names || unescape(name).is_none() {
                entries.insert(Key::String(name.as_str().into()), field);
            }
        }
        Cel::Map(Map::new(entries))
    }
}

fn evaluate(program: &Program, name: &str, value: &Cel) -> Result<Cel, String> {
    let mut meter = Meter::new(limit::CALL).interrupted_by(&Interrupt::after(EVALUATION_TIMEOUT));
    let result = program.evaluate(&[(name, value.clone())], &mut meter);
    result.map_err(|error| format!("expression '{}' resulted in error: {error}", program.source()))
}

/// Checks that all conditions are true, or returns the message of the first that is not.
fn check_conditions(conditions: &[Condition], name: &str, value: &Cel) -> Result<(), String> {
    let results = conditions.iter().map(|condition| evaluate(&condition.program, name, value));
    let results: Vec<Cel> = results.collect::<Result<_, _>>()?;
    for (Condition { program, message }, result) in conditions.iter().zip(results) {
        match result {
            Cel::Bool(true) => {}
            Cel::Bool(false) => {
                return Err(format!("validation expression '{}' failed: {message}", program.source()));
            }
            _ => return Err("validation expression must return a boolean".to_owned()),
        }
    }
    Ok(())
}

/// Reads a claim as a string, with Go's rules and error messages.
fn text(claim: Option<&Value>) -> Result<String, String> {
    match claim {
        None => Err("claim not present".to_owned()),
        Some(Value::String(text)) => Ok(text.clone()),
        Some(Value::Null) => Ok(String::new()),
        Some(other) => Err(format!("json: cannot unmarshal {} into Go value of type string", kind_of(other))),
    }
}

/// A string or a list of strings. Some issuers omit the list for a single value.
pub(super) fn string_or_list(claim: &Value) -> Result<Vec<String>, String> {
    match claim {
        Value::Null => Ok(Vec::new()),
        Value::Array(items) if items.iter().all(|item| item.is_string() || item.is_null()) => {
            items.iter().map(|item| text(Some(item))).collect()
        }
        other => text(Some(other)).map(|text| vec![text]),
    }
}

/// The strings that an expression returned, without empty ones.
fn result_strings(value: &Cel) -> Result<Vec<String>, String> {
    let mut texts = match value {
        Cel::Null => Vec::new(),
        Cel::String(text) => vec![text.to_string()],
        Cel::List(items) => {
            let texts = items.iter().map(|item| item.as_str().map(str::to_owned));
            texts.collect::<Result<Vec<_>, _>>().map_err(|_| NOT_STRINGS.to_owned())?
        }
        _ => return Err(NOT_STRINGS.to_owned()),
    };
    texts.retain(|text| !text.is_empty());
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::super::check::validate_and_compile;
    use super::super::settings::{Jwt, Settings};
    use super::*;

    fn user(mut jwt: Value, claims: Value) -> Result<UserInfo, String> {
        jwt["issuer"] = json!({"url": "https://issuer", "audiences": ["x"]});
        let jwt: Jwt = serde_json::from_value(jwt).unwrap();
        let rules = validate_and_compile(&Settings { jwt: vec![jwt], ..Settings::default() }, &[]).unwrap();
        let Value::Object(claims) = claims else { panic!("no claims") };
        rules[0].user(&claims)
    }

    /// The example from the structured authentication documentation, including its token.
    #[test]
    fn maps_user_from_expressions() {
        let jwt = json!({
            "claimMappings": {
                "username": {"expression": "claims.username + ':external-user'"},
                "groups": {"expression": "claims.roles.split(',')"},
                "uid": {"expression": "claims.sub"},
                "extra": [{"key": "example.com/tenant", "valueExpression": "claims.tenant"}],
            },
            "claimValidationRules": [
                {"expression": "claims.hd == 'example.com'", "message": "the hosted domain name must be example.com"},
                {"expression": "claims.exp - claims.nbf <= 86400", "message": "total token lifetime must not exceed 24 hours"},
            ],
            "userValidationRules": [
                {"expression": "!user.username.startsWith('system:')", "message": "username cannot use reserved system: prefix"},
            ],
        });
        let claims = json!({
            "aud": "kubernetes", "exp": 1_703_232_949, "iat": 1_701_107_233, "iss": "https://example.com", "jti": "7c337942807e73caa2c30c868ac0ce910bce02ddcbfebe8c23b8b5f27ad62873",
            "nbf": 1_703_232_000, "roles": "user,admin", "sub": "auth", "tenant": "72f988bf-86f1-41af-91ab-2d7cd011db4a",
            "username": "foo", "hd": "example.com",
        });
        let mapped = user(jwt.clone(), claims.clone()).unwrap();
        assert_eq!((mapped.name.as_str(), mapped.uid.as_str()), ("foo:external-user", "auth"));
        assert_eq!(mapped.groups, ["user", "admin"]);
        assert_eq!(mapped.extra["example.com/tenant"], ["72f988bf-86f1-41af-91ab-2d7cd011db4a"]);
        assert!(mapped.extra[extra::CREDENTIAL_ID][0].starts_with("JTI=7c33"));
        let with_claim = |name: &str, value: Value| {
            let mut claims = claims.clone();
            claims[name] = value;
            user(jwt.clone(), claims).unwrap_err()
        };
        assert_eq!(
            with_claim("hd", json!("other")),
            "oidc: error evaluating claim validation expression: validation expression 'claims.hd == 'example.com'' failed: the hosted \
             domain name must be example.com"
        );
        assert!(with_claim("nbf", json!(0)).ends_with("failed: total token lifetime must not exceed 24 hours"));
        assert!(
            with_claim("username", json!("system:a")).ends_with("failed: username cannot use reserved system: prefix")
        );
        assert!(
            with_claim("username", json!(1))
                .starts_with("oidc: error evaluating username claim expression: expression '")
        );
    }

    #[test]
    fn maps_user_from_claims() {
        let claim = |name: &str, prefix: &str| json!({"claim": name, "prefix": prefix});
        let jwt = json!({
            "claimMappings": {"username": claim("email", "o:"), "groups": claim("groups", "g:"), "uid": {"claim": "sub"}},
            "claimValidationRules": [{"claim": "hd", "requiredValue": "a"}],
        });
        let claims =
            json!({"email": "jane@example.com", "email_verified": true, "groups": "one", "sub": "1", "hd": "a"});
        let mapped = user(jwt.clone(), claims.clone()).unwrap();
        assert_eq!((mapped.name.as_str(), mapped.uid.as_str()), ("o:jane@example.com", "1"));
        assert_eq!(mapped.groups, ["g:one"]);
        let with_claim = |name: &str, value: Value| {
            let mut claims = claims.clone();
            claims[name] = value;
            user(jwt.clone(), claims)
        };
        assert_eq!(with_claim("groups", json!(["a", "b"])).unwrap().groups, ["g:a", "g:b"]);
        assert_eq!(with_claim("groups", json!(["a", null])).unwrap().groups, ["g:a", "g:"]);
        assert_eq!(with_claim("email_verified", json!(false)).unwrap_err(), "oidc: email not verified");
        let reason = "oidc: required claim hd value does not match. Got = b, want = a";
        assert_eq!(with_claim("hd", json!("b")).unwrap_err(), reason);
        let error = user(jwt, json!({"hd": "a"})).unwrap_err();
        assert_eq!(error, "oidc: parse username claims \"email\": claim not present");
    }

    #[test]
    fn fields_are_accessible_by_escaped_name() {
        let jwt = json!({"claimMappings": {"username": {"expression": "claims.a__dot__b.c__slash__d[0] + claims['a.b']['e']"}}});
        assert_eq!(user(jwt, json!({"a.b": {"c/d": ["x"], "e": "y"}})).unwrap().name, "xy");
        // A claim with an attacker-chosen name must not shadow another claim.
        let jwt = json!({"claimMappings": {"username": {"expression": "claims.a__dot__b"}}});
        assert_eq!(user(jwt.clone(), json!({"a.b": "x", "a__dot__b": "forged"})).unwrap().name, "x");
        assert!(user(jwt, json!({"a__dot__b": "forged"})).is_err());
    }
}
