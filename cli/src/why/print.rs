//! Prints a diagnosis as text.

use std::fmt::Write as _;

use jiff::Timestamp;
use trireme_diagnosis::{Answer, Component};
use trireme_machinery::time;

use crate::terminal::plain;

/// The maximum length of one piece of evidence.
const LONG: usize = 400;

/// Formats a diagnosis in a few lines: the component and reason, the evidence, and the remedy.
pub(super) fn text(answer: &Answer, now: Timestamp) -> String {
    let mut text = match answer.component {
        Component::None if answer.is_inconclusive() => "not fully checked".to_owned(),
        Component::None => "nothing is wrong".to_owned(),
        component => format!("{component}: {}", answer.reason),
    };
    if let Some(since) = answer.since {
        let age = age(now.duration_since(since).as_secs());
        text = format!("{text}, since {} ({age})", time::format(since));
    }
    // Writing to a String cannot fail.
    let _ = writeln!(text, "\n  {}", answer.sentence);
    for one in &answer.evidence {
        let excerpt: String = one.text.chars().take(LONG).collect();
        let _ = write!(text, "\n  {:?} {}\n    {}\n", one.kind, one.reference, excerpt.replace('\n', "\n    "));
    }
    if !answer.next.is_empty() {
        text.push_str("\nnext\n");
        for step in &answer.next {
            let _ = writeln!(text, "  {step}");
        }
    }
    plain(&text)
}

/// `5s ago`, `3m ago`, as kubectl shows ages.
fn age(seconds: i64) -> String {
    match seconds.max(0) {
        s @ 0..120 => format!("{s}s ago"),
        s @ 120..7200 => format!("{}m ago", s / 60),
        s @ 7200..172_800 => format!("{}h ago", s / 3600),
        s => format!("{}d ago", s / 86_400),
    }
}
