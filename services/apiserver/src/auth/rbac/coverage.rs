//! Checks whether a user's rules cover requested ones, and formats the missing permissions.
//!
//! A rule grants the product of its lists, so a few kilobytes can describe billions of permissions. Upstream enumerates
//! them. Here the product is searched with only the user's rules that still apply, and a search that takes too long is
//! rejected.

use std::collections::{BTreeMap, BTreeSet};

use super::rule::{PolicyRule, matches_url};
use crate::types::user::quoted_list;

/// The maximum number of short-string comparisons in one check.
const MAX_COMPARISONS: usize = 10_000_000;
/// The number of bytes that count as one short string.
const SHORT_STRING_BYTES: usize = 64;
/// The maximum size, in bytes, of the reported missing permissions.
const MAX_REPORTED_BYTES: usize = 1 << 20;
const TRUNCATED: &str =
    "(too many permissions to check them all; the verbs \"escalate\" and \"bind\" grant without a check)";

/// The permissions that are not covered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Uncovered {
    /// Each has one verb and one resource or URL.
    rules: Vec<PolicyRule>,
    /// Whether the check ran to completion.
    is_complete: bool,
}

/// A traversal of the requested permissions. Its steps return `None` when a limit is reached.
struct Walk {
    comparisons_left: usize,
    bytes_left: usize,
    missing: Vec<PolicyRule>,
}

/// One of a rule's lists.
#[derive(Clone, Copy)]
enum RuleField {
    Groups,
    Resources,
    Verbs,
    Names,
    Urls,
}

/// Checks that `granted` covers `requested`. Each individual permission must be covered by a single rule.
pub(crate) fn check_covers(granted: &[PolicyRule], requested: &[PolicyRule]) -> Result<(), Uncovered> {
    use RuleField::{Groups, Names, Resources, Urls, Verbs};
    let granted: Vec<_> = granted.iter().collect();
    let unnamed_rules: Vec<_> = granted.iter().copied().filter(|rule| rule.resource_names.is_empty()).collect();
    let mut walk = Walk { comparisons_left: MAX_COMPARISONS, bytes_left: MAX_REPORTED_BYTES, missing: Vec::new() };
    let walked = requested.iter().try_for_each(|rule| {
        if rule.resource_names.is_empty() {
            walk.visit(rule, &[Groups, Resources, Verbs], &unnamed_rules, &mut Vec::new())?;
        } else {
            walk.visit(rule, &[Groups, Resources, Verbs, Names], &granted, &mut Vec::new())?;
        }
        walk.visit(rule, &[Urls, Verbs], &unnamed_rules, &mut Vec::new())
    });
    let is_complete = walked.is_some();
    if is_complete && walk.missing.is_empty() { Ok(()) } else { Err(Uncovered { rules: walk.missing, is_complete }) }
}

// === impl Walk ===

impl Walk {
    /// Traverses the cross product of these fields of a rule. `granted` are the rules that cover the values `selected`
    /// so far.
    fn visit<'a>(
        &mut self,
        requested: &'a PolicyRule,
        fields: &[RuleField],
        granted: &[&PolicyRule],
        selected: &mut Vec<(RuleField, &'a str)>,
    ) -> Option<()> {
        let Some((&field, rest)) = fields.split_first() else {
            return if granted.is_empty() { self.record_missing(selected) } else { Some(()) };
        };
        for value in field.values(requested) {
            let cost: usize = granted
                .iter()
                .map(|rule| 1 + field.values(rule).iter().map(|entry| weight(entry)).sum::<usize>())
                .sum();
            self.comparisons_left = self.comparisons_left.checked_sub(cost + weight(value) * (1 + granted.len()))?;
            let covering: Vec<_> = granted.iter().copied().filter(|rule| field.covers(rule, value)).collect();
            selected.push((field, value));
            self.visit(requested, rest, &covering, selected)?;
            selected.pop();
        }
        Some(())
    }

    fn record_missing(&mut self, selected: &[(RuleField, &str)]) -> Option<()> {
        let mut rule = PolicyRule::default();
        for &(field, value) in selected {
            self.bytes_left = self.bytes_left.checked_sub(weight(value) * SHORT_STRING_BYTES)?;
            let values = match field {
                RuleField::Groups => &mut rule.api_groups,
                RuleField::Resources => &mut rule.resources,
                RuleField::Verbs => &mut rule.verbs,
                RuleField::Names => &mut rule.resource_names,
                RuleField::Urls => &mut rule.non_resource_urls,
            };
            values.push(value.to_owned());
        }
        self.missing.push(rule);
        Some(())
    }
}

/// How many short strings this one counts as.
fn weight(value: &str) -> usize {
    1 + value.len() / SHORT_STRING_BYTES
}

// === impl RuleField ===

impl RuleField {
    fn values(self, rule: &PolicyRule) -> &[String] {
        match self {
            Self::Groups => &rule.api_groups,
            Self::Resources => &rule.resources,
            Self::Verbs => &rule.verbs,
            Self::Names => &rule.resource_names,
            Self::Urls => &rule.non_resource_urls,
        }
    }

    /// Whether this field of a granted rule covers a value. Follows upstream's `ruleCovers`.
    fn covers(self, granted: &PolicyRule, value: &str) -> bool {
        let mut entries = self.values(granted).iter();
        match self {
            Self::Groups | Self::Verbs => entries.any(|entry| entry == "*" || entry == value),
            Self::Resources => {
                let sub = value.split_once('/').map(|(_, sub)| sub);
                entries
                    .any(|entry| entry == "*" || entry == value || (sub.is_some() && entry.strip_prefix("*/") == sub))
            }
            Self::Names => granted.resource_names.is_empty() || entries.any(|entry| entry == value),
            Self::Urls => entries.any(|entry| matches_url(entry, value)),
        }
    }
}

// === impl Uncovered ===

impl Uncovered {
    /// One line per resource with all its verbs, in alphabetical order.
    #[must_use]
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut by_resource: BTreeMap<_, PolicyRule> = BTreeMap::new();
        let mut lines = BTreeSet::new();
        for rule in &self.rules {
            if rule.non_resource_urls.is_empty() {
                let key = (rule.api_groups.clone(), rule.resources.clone(), rule.resource_names.clone());
                match by_resource.get_mut(&key) {
                    Some(merged) => merged.verbs.extend(rule.verbs.iter().cloned()),
                    None => _ = by_resource.insert(key, rule.clone()),
                }
            } else {
                lines.insert(format_rule(rule));
            }
        }
        lines.extend(by_resource.values().map(format_rule));
        lines.into_iter().chain((!self.is_complete).then(|| TRUNCATED.to_owned())).collect()
    }
}

fn format_rule(rule: &PolicyRule) -> String {
    let parts = [
        ("APIGroups", &rule.api_groups),
        ("Resources", &rule.resources),
        ("NonResourceURLs", &rule.non_resource_urls),
        ("ResourceNames", &rule.resource_names),
        ("Verbs", &rule.verbs),
    ];
    let parts: Vec<String> =
        parts.iter().filter(|(_, l)| !l.is_empty()).map(|(n, l)| format!("{n}:{}", quoted_list(l))).collect();
    format!("{{{}}}", parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(verbs: &[&str], groups: &[&str], resources: &[&str]) -> PolicyRule {
        let list = |items: &[&str]| items.iter().map(ToString::to_string).collect();
        PolicyRule { verbs: list(verbs), api_groups: list(groups), resources: list(resources), ..PolicyRule::default() }
    }

    #[test]
    fn granted_permissions_are_covered() {
        let granted = [rule(&["get", "list"], &[""], &["pods", "*/scale"]), rule(&["*"], &["apps"], &["*"])];
        assert_eq!(
            check_covers(
                &granted,
                &[rule(&["list"], &[""], &["pods"]), rule(&["create"], &["apps"], &["deployments"])]
            ),
            Ok(())
        );
        assert_eq!(check_covers(&granted, &[rule(&["get"], &[""], &["replicationcontrollers/scale"])]), Ok(()));
    }

    #[test]
    fn missing_permissions_match_upstream() {
        let missing = check_covers(&[], &[rule(&["get", "list"], &[""], &["secrets"])]).unwrap_err();
        assert_eq!(missing.lines(), [r#"{APIGroups:[""], Resources:["secrets"], Verbs:["get" "list"]}"#]);
    }

    #[test]
    fn resource_names_do_not_cover_all_names() {
        let all = [rule(&["get"], &[""], &["secrets"])];
        let named = |name: &str| [PolicyRule { resource_names: vec![name.to_owned()], ..all[0].clone() }];
        assert!(check_covers(&all, &named("a")).is_ok() && check_covers(&named("a"), &named("a")).is_ok());
        assert!(check_covers(&named("a"), &all).is_err() && check_covers(&named("*"), &named("a")).is_err());
    }

    #[test]
    fn huge_rules_are_not_expanded() {
        let values = ["a"; 1000];
        for granted in [vec![], vec![rule(&["*"], &["*"], &["*"])]] {
            let lines = check_covers(&granted, &[rule(&values, &values, &values)]).unwrap_err().lines();
            assert_eq!(lines.last().unwrap(), TRUNCATED);
            assert!(lines.concat().len() < MAX_REPORTED_BYTES);
        }
    }
}
