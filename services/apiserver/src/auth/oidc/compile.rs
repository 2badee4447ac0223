//! Compiles an issuer's claim mappings and validation rules.

use std::sync::{Arc, LazyLock};

use trireme_cel::{Env, Expression, ObjectType, Type};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use super::rules::{Condition, Rules, Source};
use super::settings::{ClaimRule, ExtraMapping, Jwt, Mapping, UserRule};

/// The environment with `claim_rules`, a map of dynamic values.
static CLAIMS_ENV: LazyLock<Env> =
    LazyLock::new(|| Env::kubernetes().variable("claims", Type::map(Type::String, Type::Dyn)));

/// The environment with `user`, the result of the claim mappings.
static USER_ENV: LazyLock<Env> = LazyLock::new(|| {
    let strings = Type::list(Type::String);
    let fields = [
        ("username", Type::String),
        ("uid", Type::String),
        ("groups", strings.clone()),
        ("extra", Type::map(Type::String, strings)),
    ];
    let fields = fields.map(|(name, ty)| (Arc::from(name), ty)).into();
    let user = ObjectType { name: "kubernetes.UserInfo".into(), fields, open: false };
    Env::kubernetes().variable("user", Type::Object(Arc::new(user)))
});

/// Compiles an issuer's rules. The result must not be used if there are errors.
pub(super) fn compile(jwt: &Jwt, path: &Path, errors: &mut ErrorList) -> Rules {
    let mut rules = Rules { uses_escaped_names: uses_escaped_names(jwt), ..Rules::default() };
    // Using the email claim as the username requires checking that the address is verified.
    let mut checks_email_verified = false;
    compile_claim_rules(
        &jwt.claim_validation_rules,
        &path.child("claimValidationRules"),
        &mut rules,
        &mut checks_email_verified,
        errors,
    );

    let (mappings, mappings_path) = (&jwt.claim_mappings, path.child("claimMappings"));
    let (username, username_expression) =
        compile_mapping(&mappings.username, &mappings_path.child("username"), true, errors);
    let uses_email = username_expression.as_ref().is_some_and(|compiled| compiled.selects("claims", "email"));
    checks_email_verified |= username_expression.as_ref().is_some_and(uses_email_verified);
    rules.username = username;
    rules.groups = compile_mapping(&mappings.groups, &mappings_path.child("groups"), false, errors).0;
    let (claim, expression) = (mappings.uid.claim.clone(), mappings.uid.expression.clone());
    let prefix = (!claim.is_empty()).then(String::new);
    rules.uid = compile_mapping(&Mapping { claim, prefix, expression }, &mappings_path.child("uid"), false, errors).0;
    compile_extra(&mappings.extra, &mappings_path.child("extra"), &mut rules, &mut checks_email_verified, errors);
    if uses_email && !checks_email_verified {
        let reason = "claims.email_verified must be used in claimMappings.username.expression or \
                   claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in \
                   claimMappings.username.expression";
        let path = mappings_path.child("username").child("expression");
        errors.push(field::invalid(&path, &mappings.username.expression, reason));
    }

    compile_user_rules(&jwt.user_validation_rules, &path.child("userValidationRules"), &mut rules, errors);
    rules
}

/// Whether an expression names fields in the escaped form.
fn uses_escaped_names(jwt: &Jwt) -> bool {
    let mappings = &jwt.claim_mappings;
    let mapping_expressions = [&mappings.username.expression, &mappings.groups.expression, &mappings.uid.expression];
    let mut expressions = mapping_expressions
        .into_iter()
        .chain(mappings.extra.iter().map(|extra| &extra.value_expression))
        .chain(jwt.claim_validation_rules.iter().map(|rule| &rule.expression))
        .chain(jwt.user_validation_rules.iter().map(|rule| &rule.expression));
    expressions.any(|expression| expression.contains("__"))
}

fn uses_email_verified(expression: &Expression) -> bool {
    expression.selects("claims", "email_verified")
}

fn compile_claim_rules(
    configured: &[ClaimRule],
    path: &Path,
    rules: &mut Rules,
    checks_email_verified: &mut bool,
    errors: &mut ErrorList,
) {
    for (index, rule) in configured.iter().enumerate() {
        let path = path.index(index);
        match (rule.claim.as_str(), rule.expression.as_str()) {
            ("", "") => errors.push(field::required(&path, "claim or expression is required")),
            (claim, "") => {
                if !rule.message.is_empty() {
                    let reason = "may not be specified when claim is set";
                    errors.push(field::invalid(&path.child("message"), &rule.message, reason));
                }
                if rules.required_claims.iter().any(|(name, _)| name == claim) {
                    errors.push(field::duplicate(&path.child("claim"), claim));
                }
                rules.required_claims.push((claim.to_owned(), rule.required_value.clone()));
            }
            ("", expression) => {
                if !rule.required_value.is_empty() {
                    let reason = "may not be specified when expression is set";
                    errors.push(field::invalid(&path.child("requiredValue"), &rule.required_value, reason));
                }
                if configured.iter().take(index).any(|other| other.expression == rule.expression) {
                    errors.push(field::duplicate(&path.child("expression"), expression));
                } else if let Some(compiled) =
                    compile_expression(&CLAIMS_ENV, expression, true, &path.child("expression"), errors)
                {
                    *checks_email_verified |= uses_email_verified(&compiled);
                    rules.claim_rules.push(Condition { program: compiled.program(), message: rule.message.clone() });
                }
            }
            (claim, _) => errors.push(field::invalid(&path, claim, "claim and expression can't both be set")),
        }
    }
}

fn compile_user_rules(configured: &[UserRule], path: &Path, rules: &mut Rules, errors: &mut ErrorList) {
    for (index, rule) in configured.iter().enumerate() {
        let path = path.index(index).child("expression");
        if rule.expression.is_empty() {
            errors.push(field::required(&path, ""));
        } else if configured.iter().take(index).any(|other| other.expression == rule.expression) {
            errors.push(field::duplicate(&path, &rule.expression));
        } else if let Some(compiled) = compile_expression(&USER_ENV, &rule.expression, true, &path, errors) {
            rules.user_rules.push(Condition { program: compiled.program(), message: rule.message.clone() });
        }
    }
}

fn compile_extra(
    configured: &[ExtraMapping],
    path: &Path,
    rules: &mut Rules,
    checks_email_verified: &mut bool,
    errors: &mut ErrorList,
) {
    for (index, ExtraMapping { key, value_expression }) in configured.iter().enumerate() {
        let (path, key_path) = (path.index(index).child("valueExpression"), path.index(index).child("key"));
        errors.extend(field::domain_prefixed_path(&key_path, key));
        if *key != key.to_lowercase() {
            errors.push(field::invalid(&key_path, key, "must be lowercase"));
        }
        let domain = key.split_once('/').map_or("", |(domain, _)| domain);
        if ["kubernetes.io", "k8s.io"]
            .iter()
            .any(|reserved| domain == *reserved || domain.ends_with(&format!(".{reserved}")))
        {
            let reason = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use";
            errors.push(field::invalid(&key_path, key, reason));
        }
        if configured.iter().take(index).any(|other| other.key == *key) {
            errors.push(field::duplicate(&key_path, key));
        } else if value_expression.is_empty() {
            errors.push(field::required(&path, ""));
        } else if let Some(compiled) = compile_expression(&CLAIMS_ENV, value_expression, false, &path, errors) {
            *checks_email_verified |= uses_email_verified(&compiled);
            rules.extra.push((key.clone(), compiled.program()));
        }
    }
}

/// The source of a user attribute, and its expression if it has one.
fn compile_mapping(
    mapping: &Mapping,
    path: &Path,
    is_required: bool,
    errors: &mut ErrorList,
) -> (Source, Option<Expression>) {
    match (mapping.claim.as_str(), mapping.expression.as_str()) {
        ("", "") => {
            if is_required {
                errors.push(field::required(path, "claim or expression is required"));
            }
            (Source::Unset, None)
        }
        (claim, "") => {
            if mapping.prefix.is_none() {
                let reason =
                    "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
                errors.push(field::required(&path.child("prefix"), reason));
            }
            let prefix = mapping.prefix.clone().unwrap_or_default();
            (Source::Claim { name: claim.to_owned(), prefix }, None)
        }
        ("", expression) => {
            if let Some(prefix) = &mapping.prefix {
                let reason = "may not be specified when expression is set";
                errors.push(field::invalid(&path.child("prefix"), prefix, reason));
            }
            let compiled = compile_expression(&CLAIMS_ENV, expression, false, &path.child("expression"), errors);
            (compiled.as_ref().map_or(Source::Unset, |compiled| Source::Expression(compiled.program())), compiled)
        }
        _ => {
            errors.push(field::invalid(path, "", "claim and expression can't both be set"));
            (Source::Unset, None)
        }
    }
}

/// Compiles an expression. A condition must have the type bool for any input.
fn compile_expression(
    env: &Env,
    source: &str,
    is_condition: bool,
    path: &Path,
    errors: &mut ErrorList,
) -> Option<Expression> {
    let reason = match env.compile(source) {
        Ok(expression) if is_condition && *expression.output() != Type::Bool => "must evaluate to bool".to_owned(),
        Ok(expression) => return Some(expression),
        Err(error) => error.rejection_message(),
    };
    errors.push(field::invalid(path, source, reason));
    None
}
