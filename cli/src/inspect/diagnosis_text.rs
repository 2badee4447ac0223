//! Formats a report or a scan as text.

use jiff::Timestamp;
use trireme_diagnosis::{Component, Diagnosis, Report, Scan, SuspectedChange};
use trireme_machinery::time;

/// The maximum length of one piece of evidence.
pub(crate) const MAX_EVIDENCE_CHARS: usize = 1200;
/// How many of the objects that a finding affects are named.
const MAX_AFFECTED: usize = 5;
const MAX_SCAN_WARNINGS: usize = 10;

/// The component and reason, the evidence and the remedy; then the other findings in short.
pub(crate) fn report(report: &Report, now: Timestamp, evidence_chars: usize) -> String {
    let diagnosis = &report.diagnosis;
    let mut lines = match report.warnings.len() {
        1.. if diagnosis.component == Component::None && !diagnosis.is_in_progress() => {
            vec![format!("no fault was found, but {}", count(report.warnings.len(), "warning"))]
        }
        _ => vec![headline(diagnosis, now)],
    };
    lines.push(format!("  {}", diagnosis.sentence));
    for evidence in &diagnosis.evidence {
        let excerpt: String = evidence.text.chars().take(evidence_chars).collect();
        lines.push(format!("\n  {:?} {}\n    {}", evidence.kind, evidence.reference, excerpt.replace('\n', "\n    ")));
    }
    section(&mut lines, "next", &diagnosis.next);
    for (label, findings) in [("also", &report.other_faults), ("warning", &report.warnings)] {
        lines.extend(findings.iter().map(|finding| format!("\n{label}: {}", short(finding, now))));
    }
    section(&mut lines, "recent changes", &Vec::from_iter(report.recent_changes.iter().map(|it| change(it, now))));
    // With a cause, what else was read is of little interest.
    if diagnosis.component == Component::None && !diagnosis.is_in_progress() && !report.checked.is_empty() {
        section(&mut lines, "checked", &[report.checked.join(", ")]);
    }
    section(&mut lines, "not checked", &report.not_checked);
    lines.join("\n")
}

pub(crate) fn scan(scan: &Scan, now: Timestamp) -> String {
    let mut lines = vec![match scan.findings.len() {
        0 => format!("no fault was found in {}", count(scan.objects, "object")),
        faults => format!("{} in {}", count(faults, "fault"), count(scan.objects, "object")),
    }];
    let warnings = scan.warnings.iter().take(MAX_SCAN_WARNINGS).map(|warning| ("warning: ", warning));
    for (label, finding) in scan.findings.iter().chain(&scan.in_progress).map(|finding| ("", finding)).chain(warnings) {
        lines.push(format!("\n{label}{}", short(&finding.diagnosis, now)));
        lines.extend(finding.change.iter().map(|it| format!("  probable cause: {}", change(it, now))));
        let (named, others) = finding.affects.split_at(finding.affects.len().min(MAX_AFFECTED));
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        lines.extend((!named.is_empty()).then(|| format!("  affects: {}{more}", named.join(", "))));
    }
    let hidden = scan.warnings.len().saturating_sub(MAX_SCAN_WARNINGS);
    lines.extend((hidden > 0).then(|| format!("\n-o yaml shows {}", count(hidden, "more warning"))));
    section(&mut lines, "not checked", &scan.not_checked);
    lines.join("\n")
}

fn headline(diagnosis: &Diagnosis, now: Timestamp) -> String {
    let text = match diagnosis.component {
        Component::None if diagnosis.is_inconclusive() => "not fully checked".to_owned(),
        Component::None if diagnosis.is_in_progress() => "in progress".to_owned(),
        Component::None => "no fault was found".to_owned(),
        component => format!("{component}: {}", diagnosis.reason),
    };
    match diagnosis.since {
        Some(since) => format!("{text}, since {} ({})", time::format(since), age(now.duration_since(since).as_secs())),
        None => text,
    }
}

/// A finding without its evidence.
pub(crate) fn short(diagnosis: &Diagnosis, now: Timestamp) -> String {
    let remedy = diagnosis.next.first().map(|step| format!("\n  next: {step}")).unwrap_or_default();
    format!("{}\n  {}{remedy}", headline(diagnosis, now), diagnosis.sentence)
}

fn change(change: &SuspectedChange, now: Timestamp) -> String {
    let SuspectedChange { object, user, summary, .. } = change;
    format!("{object}, by {user} {}: {summary}", age(now.duration_since(change.time).as_secs()))
}

pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn section(lines: &mut Vec<String>, heading: &str, entries: &[String]) {
    lines.extend((!entries.is_empty()).then(|| format!("\n{heading}\n  {}", entries.join("\n  "))));
}

/// `5s ago`, `3m ago`, as kubectl shows ages.
pub(crate) fn age(seconds: i64) -> String {
    match seconds.max(0) {
        s @ 0..120 => format!("{s}s ago"),
        s @ 120..7200 => format!("{}m ago", s / 60),
        s @ 7200..172_800 => format!("{}h ago", s / 3600),
        s => format!("{}d ago", s / 86_400),
    }
}
