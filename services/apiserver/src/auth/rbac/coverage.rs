//! Checks whether held rules cover requested ones, and formats the missing permissions.
//!
//! A rule grants the product of its lists, so a few kilobytes can describe billions of permissions. Upstream enumerates
//! them. Here the product is searched with only the held rules that still apply, and a search that takes too long is
//! rejected.

use std::collections::{BTreeMap, BTreeSet};

use super::rule::{PolicyRule, matches_url};
use crate::contract::user::quoted_list;

/// The maximum number of short-string comparisons in one check.
const MAX_COMPARISONS: usize = 10_000_000;
/// The number of bytes that count as one short string.
const WORD: usize = 64;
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
enum List {
    Groups,
    Resources,
    Verbs,
    Names,
    Urls,
}

/// Checks that `held` covers `wanted`. Each individual permission must be covered by a single rule.
pub(crate) fn covers(held: &[PolicyRule], wanted: &[PolicyRule]) -> Result<(), Uncovered> {
    use List::{Groups, Names, Resources, Urls, Verbs};
    let held: Vec<_> = held.iter().collect();
    let of_all_names: Vec<_> = held.iter().copied().filter(|rule| rule.resource_names.is_empty()).collect();
    let mut walk = Walk { comparisons_left: MAX_COMPARISONS, bytes_left: MAX_REPORTED_BYTES, missing: Vec::new() };
    let walked = wanted.iter().try_for_each(|rule| {
        if rule.resource_names.is_empty() {
            walk.through(rule, &[Groups, Resources, Verbs], &of_all_names, &mut Vec::new())?;
        } else {
            walk.through(rule, &[Groups, Resources, Verbs, Names], &held, &mut Vec::new())?;
        }
        walk.through(rule, &[Urls, Verbs], &of_all_names, &mut Vec::new())
    });
    let is_complete = walked.is_some();
    if is_complete && walk.missing.is_empty() { Ok(()) } else { Err(Uncovered { rules: walk.missing, is_complete }) }
}

// === impl Walk ===

impl Walk {
    /// Traverses the cross product of these lists of a rule. `held` are the rules that cover the values `chosen` so
    /// far.
    fn through<'a>(
        &mut self,
        wanted: &'a PolicyRule,
        lists: &[List],
        held: &[&PolicyRule],
        chosen: &mut Vec<(List, &'a str)>,
    ) -> Option<()> {
        let Some((&list, rest)) = lists.split_first() else {
            return if held.is_empty() { self.miss(chosen) } else { Some(()) };
        };
        for word in list.of(wanted) {
            let words: usize =
                held.iter().map(|rule| 1 + list.of(rule).iter().map(|own| weight(own)).sum::<usize>()).sum();
            self.comparisons_left = self.comparisons_left.checked_sub(words + weight(word) * (1 + held.len()))?;
            let fitting: Vec<_> = held.iter().copied().filter(|rule| list.covers(rule, word)).collect();
            chosen.push((list, word));
            self.through(wanted, rest, &fitting, chosen)?;
            chosen.pop();
        }
        Some(())
    }

    fn miss(&mut self, chosen: &[(List, &str)]) -> Option<()> {
        let mut rule = PolicyRule::default();
        for &(list, word) in chosen {
            self.bytes_left = self.bytes_left.checked_sub(weight(word) * WORD)?;
            let words = match list {
                List::Groups => &mut rule.api_groups,
                List::Resources => &mut rule.resources,
                List::Verbs => &mut rule.verbs,
                List::Names => &mut rule.resource_names,
                List::Urls => &mut rule.non_resource_urls,
            };
            words.push(word.to_owned());
        }
        self.missing.push(rule);
        Some(())
    }
}

/// How many short strings this one counts as.
fn weight(word: &str) -> usize {
    1 + word.len() / WORD
}

// === impl List ===

impl List {
    fn of(self, rule: &PolicyRule) -> &[String] {
        match self {
            Self::Groups => &rule.api_groups,
            Self::Resources => &rule.resources,
            Self::Verbs => &rule.verbs,
            Self::Names => &rule.resource_names,
            Self::Urls => &rule.non_resource_urls,
        }
    }

    /// Whether this list of a held rule covers a value. Follows upstream's `ruleCovers`.
    fn covers(self, held: &PolicyRule, word: &str) -> bool {
        let mut words = self.of(held).iter();
        match self {
            Self::Groups | Self::Verbs => words.any(|own| own == "*" || own == word),
            Self::Resources => {
                let sub = word.split_once('/').map(|(_, sub)| sub);
                words.any(|own| own == "*" || own == word || (sub.is_some() && own.strip_prefix("*/") == sub))
            }
            Self::Names => held.resource_names.is_empty() || words.any(|own| own == word),
            Self::Urls => words.any(|own| matches_url(own, word)),
        }
    }
}

// === impl Uncovered ===

impl Uncovered {
    /// One line per resource with all its verbs, in alphabetical order.
    #[must_use]
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut simple: BTreeMap<_, PolicyRule> = BTreeMap::new();
        let mut lines = BTreeSet::new();
        for rule in &self.rules {
            if rule.non_resource_urls.is_empty() {
                let key = (rule.api_groups.clone(), rule.resources.clone(), rule.resource_names.clone());
                match simple.get_mut(&key) {
                    Some(known) => known.verbs.extend(rule.verbs.iter().cloned()),
                    None => _ = simple.insert(key, rule.clone()),
                }
            } else {
                lines.insert(line(rule));
            }
        }
        lines.extend(simple.values().map(line));
        lines.into_iter().chain((!self.is_complete).then(|| TRUNCATED.to_owned())).collect()
    }
}

fn line(rule: &PolicyRule) -> String {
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
    fn held_permissions_are_covered() {
        let held = [rule(&["get", "list"], &[""], &["pods", "*/scale"]), rule(&["*"], &["apps"], &["*"])];
        assert_eq!(
            covers(&held, &[rule(&["list"], &[""], &["pods"]), rule(&["create"], &["apps"], &["deployments"])]),
            Ok(())
        );
        assert_eq!(covers(&held, &[rule(&["get"], &[""], &["replicationcontrollers/scale"])]), Ok(()));
    }

    #[test]
    fn missing_permissions_match_upstream() {
        let missing = covers(&[], &[rule(&["get", "list"], &[""], &["secrets"])]).unwrap_err();
        assert_eq!(missing.lines(), [r#"{APIGroups:[""], Resources:["secrets"], Verbs:["get" "list"]}"#]);
    }

    #[test]
    fn resource_names_do_not_cover_all_names() {
        let all = [rule(&["get"], &[""], &["secrets"])];
        let named = |name: &str| [PolicyRule { resource_names: vec![name.to_owned()], ..all[0].clone() }];
        assert!(covers(&all, &named("a")).is_ok() && covers(&named("a"), &named("a")).is_ok());
        assert!(covers(&named("a"), &all).is_err() && covers(&named("*"), &named("a")).is_err());
    }

    #[test]
    fn huge_rules_are_not_expanded() {
        let words = ["a"; 1000];
        for held in [vec![], vec![rule(&["*"], &["*"], &["*"])]] {
            let lines = covers(&held, &[rule(&words, &words, &words)]).unwrap_err().lines();
            assert_eq!(lines.last().unwrap(), TRUNCATED);
            assert!(lines.concat().len() < MAX_REPORTED_BYTES);
        }
    }
}
