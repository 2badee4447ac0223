//! Compiles an issuer's claim mappings and validation rules.

use std::sync::{Arc, LazyLock};

use trireme_cel::{Env, Expression, ObjectType, Type};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use super::rules::{Condition, Rules, Source};
use super::settings::{ClaimRule, ExtraMapping, Jwt, Mapping, UserRule};

/// The environment with `claims`, a map of dynamic values.
static CLAIMS: LazyLock<Env> =
    LazyLock::new(|| Env::kubernetes().variable("claims", Type::map(Type::String, Type::Dyn)));

/// The environment with `user`, the result of the claim mappings.
static USER: LazyLock<Env> = LazyLock::new(|| {
    let texts = Type::list(Type::String);
    let fields = [
        ("username", Type::String),
        ("uid", Type::String),
        ("groups", texts.clone()),
        ("extra", Type::map(Type::String, texts)),
    ];
    let fields = fields.map(|(name, ty)| (Arc::from(name), ty)).into();
    let user = ObjectType { name: "kubernetes.UserInfo".into(), fields, open: false };
    Env::kubernetes().variable("user", Type::Object(Arc::new(user)))
});

/// Compiles an issuer's rules. The result must not be used if there are errors.
pub(super) fn compile(jwt: &Jwt, at: &Path, errors: &mut ErrorList) -> Rules {
    let mut rules = Rules { escaped: is_escaped(jwt), ..Rules::default() };
    // Using the email claim as the username requires checking that the address is verified.
    let mut verified = false;
    claims(&jwt.claim_validation_rules, &at.child("claimValidationRules"), &mut rules, &mut verified, errors);

    let (mappings, at_mappings) = (&jwt.claim_mappings, at.child("claimMappings"));
    let (username, written) = source(&mappings.username, &at_mappings.child("username"), true, errors);
    let mail = written.as_ref().is_some_and(|created| created.selects("claims", "email"));
    verified |= written.as_ref().is_some_and(is_about_verification);
    rules.username = username;
    rules.groups = source(&mappings.groups, &at_mappings.child("groups"), false, errors).0;
    let (claim, expression) = (mappings.uid.claim.clone(), mappings.uid.expression.clone());
    let prefix = (!claim.is_empty()).then(String::new);
    rules.uid = source(&Mapping { claim, prefix, expression }, &at_mappings.child("uid"), false, errors).0;
    extra(&mappings.extra, &at_mappings.child("extra"), &mut rules, &mut verified, errors);
    if mail && !verified {
        let reason = "claims.email_verified must be used in claimMappings.username.expression or \
                   claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in \
                   claimMappings.username.expression";
        let at = at_mappings.child("username").child("expression");
        errors.push(field::invalid(&at, &mappings.username.expression, reason));
    }

    users(&jwt.user_validation_rules, &at.child("userValidationRules"), &mut rules, errors);
    rules
}

/// Whether an expression names fields in the escaped form.
fn is_escaped(jwt: &Jwt) -> bool {
    let mappings = &jwt.claim_mappings;
    let named = [&mappings.username.expression, &mappings.groups.expression, &mappings.uid.expression];
    let mut written = named
        .into_iter()
        .chain(mappings.extra.iter().map(|extra| &extra.value_expression))
        .chain(jwt.claim_validation_rules.iter().map(|rule| &rule.expression))
        .chain(jwt.user_validation_rules.iter().map(|rule| &rule.expression));
    written.any(|expression| expression.contains("__"))
}

fn is_about_verification(expression: &Expression) -> bool {
    expression.selects("claims", "email_verified")
}

fn claims(written: &[ClaimRule], at: &Path, rules: &mut Rules, verified: &mut bool, errors: &mut ErrorList) {
    for (index, rule) in written.iter().enumerate() {
        let at = at.index(index);
        match (rule.claim.as_str(), rule.expression.as_str()) {
            ("", "") => errors.push(field::required(&at, "claim or expression is required")),
            (claim, "") => {
                if !rule.message.is_empty() {
                    let reason = "may not be specified when claim is set";
                    errors.push(field::invalid(&at.child("message"), &rule.message, reason));
                }
                if rules.required.iter().any(|(known, _)| known == claim) {
                    errors.push(field::duplicate(&at.child("claim"), claim));
                }
                rules.required.push((claim.to_owned(), rule.required_value.clone()));
            }
            ("", expression) => {
                if !rule.required_value.is_empty() {
                    let reason = "may not be specified when expression is set";
                    errors.push(field::invalid(&at.child("requiredValue"), &rule.required_value, reason));
                }
                if written.iter().take(index).any(|other| other.expression == rule.expression) {
                    errors.push(field::duplicate(&at.child("expression"), expression));
                } else if let Some(created) = read(&CLAIMS, expression, true, &at.child("expression"), errors) {
                    *verified |= is_about_verification(&created);
                    rules.claims.push(Condition { program: created.program(), message: rule.message.clone() });
                }
            }
            (claim, _) => errors.push(field::invalid(&at, claim, "claim and expression can't both be set")),
        }
    }
}

fn users(written: &[UserRule], at: &Path, rules: &mut Rules, errors: &mut ErrorList) {
    for (index, rule) in written.iter().enumerate() {
        let at = at.index(index).child("expression");
        if rule.expression.is_empty() {
            errors.push(field::required(&at, ""));
        } else if written.iter().take(index).any(|other| other.expression == rule.expression) {
            errors.push(field::duplicate(&at, &rule.expression));
        } else if let Some(created) = read(&USER, &rule.expression, true, &at, errors) {
            rules.users.push(Condition { program: created.program(), message: rule.message.clone() });
        }
    }
}

fn extra(written: &[ExtraMapping], at: &Path, rules: &mut Rules, verified: &mut bool, errors: &mut ErrorList) {
    for (index, ExtraMapping { key, value_expression }) in written.iter().enumerate() {
        let (at, at_key) = (at.index(index).child("valueExpression"), at.index(index).child("key"));
        errors.extend(field::domain_prefixed_path(&at_key, key));
        if *key != key.to_lowercase() {
            errors.push(field::invalid(&at_key, key, "must be lowercase"));
        }
        let domain = key.split_once('/').map_or("", |(domain, _)| domain);
        if ["kubernetes.io", "k8s.io"].iter().any(|own| domain == *own || domain.ends_with(&format!(".{own}"))) {
            let reason = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use";
            errors.push(field::invalid(&at_key, key, reason));
        }
        if written.iter().take(index).any(|other| other.key == *key) {
            errors.push(field::duplicate(&at_key, key));
        } else if value_expression.is_empty() {
            errors.push(field::required(&at, ""));
        } else if let Some(created) = read(&CLAIMS, value_expression, false, &at, errors) {
            *verified |= is_about_verification(&created);
            rules.extra.push((key.clone(), created.program()));
        }
    }
}

/// The source of a user attribute, and its expression if it has one.
fn source(mapping: &Mapping, at: &Path, is_needed: bool, errors: &mut ErrorList) -> (Source, Option<Expression>) {
    match (mapping.claim.as_str(), mapping.expression.as_str()) {
        ("", "") => {
            if is_needed {
                errors.push(field::required(at, "claim or expression is required"));
            }
            (Source::Nothing, None)
        }
        (claim, "") => {
            if mapping.prefix.is_none() {
                let reason =
                    "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
                errors.push(field::required(&at.child("prefix"), reason));
            }
            let prefix = mapping.prefix.clone().unwrap_or_default();
            (Source::Claim { name: claim.to_owned(), prefix }, None)
        }
        ("", expression) => {
            if let Some(prefix) = &mapping.prefix {
                let reason = "may not be specified when expression is set";
                errors.push(field::invalid(&at.child("prefix"), prefix, reason));
            }
            let created = read(&CLAIMS, expression, false, &at.child("expression"), errors);
            (created.as_ref().map_or(Source::Nothing, |created| Source::Expression(created.program())), created)
        }
        _ => {
            errors.push(field::invalid(at, "", "claim and expression can't both be set"));
            (Source::Nothing, None)
        }
    }
}

/// Compiles an expression. A condition must have the type bool for any input.
fn read(env: &Env, source: &str, is_condition: bool, at: &Path, errors: &mut ErrorList) -> Option<Expression> {
    let reason = match env.compile(source) {
        Ok(expression) if is_condition && *expression.output() != Type::Bool => "must evaluate to bool".to_owned(),
        Ok(expression) => return Some(expression),
        Err(error) => error.refusal(),
    };
    errors.push(field::invalid(at, source, reason));
    None
}
