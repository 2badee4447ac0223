//! Prints a diagnosis as text.

use std::fmt::Write as _;

use jiff::Timestamp;
use trireme_diagnosis::{Component, Diagnosis};
use trireme_machinery::time;

use crate::terminal::sanitize;

/// The maximum length of one piece of evidence.
const MAX_EVIDENCE_CHARS: usize = 400;

/// Formats a diagnosis in a few lines: the component and reason, the evidence, and the remedy.
pub(super) fn text(diagnosis: &Diagnosis, now: Timestamp) -> String {
    let mut text = match diagnosis.component {
        Component::None if diagnosis.is_inconclusive() => "not fully checked".to_owned(),
        Component::None => "nothing is wrong".to_owned(),
        component => format!("{component}: {}", diagnosis.reason),
    };
    if let Some(since) = diagnosis.since {
        let age = age(now.duration_since(since).as_secs());
        text = format!("{text}, since {} ({age})", time::format(since));
    }
    // Writing to a String cannot fail.
    let _ = writeln!(text, "\n  {}", diagnosis.sentence);
    for evidence in &diagnosis.evidence {
        let excerpt: String = evidence.text.chars().take(MAX_EVIDENCE_CHARS).collect();
        let _ =
            write!(text, "\n  {:?} {}\n    {}\n", evidence.kind, evidence.reference, excerpt.replace('\n', "\n    "));
    }
    if !diagnosis.next.is_empty() {
        text.push_str("\nnext\n");
        for step in &diagnosis.next {
            let _ = writeln!(text, "  {step}");
        }
    }
    sanitize(&text)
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
