//! Prometheus' text format with explicit timestamps, which the process-wide metrics recorder cannot write.

use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;

pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The name, type and help text of a metric family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Family {
    name: &'static str,
    kind: &'static str,
    help: &'static str,
}

pub(super) const fn counter(name: &'static str, help: &'static str) -> Family {
    Family { name, kind: "counter", help }
}

pub(super) const fn gauge(name: &'static str, help: &'static str) -> Family {
    Family { name, kind: "gauge", help }
}

pub(super) const fn histogram(name: &'static str, help: &'static str) -> Family {
    Family { name, kind: "histogram", help }
}

/// Label names and values.
pub(super) type Labels<'a> = [(&'a str, &'a str)];

/// Collects samples in any order and groups them by family.
#[derive(Default)]
pub(super) struct Exposition {
    families: BTreeMap<Family, String>,
}

impl Exposition {
    pub(super) fn add(&mut self, family: Family, labels: &Labels<'_>, value: f64, time: Option<Timestamp>) {
        self.add_line(family, "", labels, value, time);
    }

    /// Adds a line of a histogram; `suffix` is `_bucket`, `_sum` or `_count`.
    pub(super) fn add_histogram_sample(&mut self, family: Family, suffix: &str, labels: &Labels<'_>, value: f64) {
        self.add_line(family, suffix, labels, value, None);
    }

    fn add_line(&mut self, family: Family, suffix: &str, labels: &Labels<'_>, value: f64, time: Option<Timestamp>) {
        let pairs: Vec<String> = labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect();
        let labels = if pairs.is_empty() { String::new() } else { format!("{{{}}}", pairs.join(",")) };
        let time = time.map(|time| format!(" {}", time.as_millisecond())).unwrap_or_default();
        self.families.entry(family).or_default().push_str(&format!("{}{suffix}{labels} {value}{time}\n", family.name));
    }

    pub(super) fn finish(self) -> String {
        let mut text = String::new();
        for (Family { name, kind, help }, samples) in self.families {
            text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{samples}"));
        }
        text
    }
}

pub(super) fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

fn escape(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}
