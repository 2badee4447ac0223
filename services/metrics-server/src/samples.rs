//! Parses a kubelet's `/metrics/resource`, which is in the Prometheus text format.

use std::collections::BTreeMap;

use anyhow::Context as _;
use jiff::Timestamp;
use trireme_client::ObjectKey;

/// One measurement of a node or a container.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Sample {
    /// When the CPU counter was read.
    pub(crate) time: Timestamp,
    /// When the CPU counter was zero; the epoch if unknown.
    pub(crate) start_time: Timestamp,
    pub(crate) cpu_seconds: f64,
    pub(crate) memory_bytes: f64,
}

/// The result of one scrape.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Samples {
    pub(crate) node: Option<Sample>,
    /// Each Pod's containers, by name.
    pub(crate) pods: BTreeMap<ObjectKey, BTreeMap<String, Sample>>,
}

/// A line of the text format.
struct Series<'a> {
    labels: Vec<(&'a str, &'a str)>,
    value: f64,
    time: Option<Timestamp>,
}

impl Samples {
    /// Drops the node, or a whole Pod, if a measurement is missing: a partial sum would understate the usage.
    pub(crate) fn parse(text: &str, now: Timestamp) -> anyhow::Result<Self> {
        let mut samples = Self::default();
        for (line, number) in text.lines().zip(1..) {
            samples.add(line.trim(), now).with_context(|| format!("invalid metrics at line {number}"))?;
        }
        samples.node = samples.node.filter(Sample::is_complete);
        samples.pods.retain(|_, containers| containers.values().all(Sample::is_complete));
        Ok(samples)
    }

    fn add(&mut self, line: &str, now: Timestamp) -> Option<()> {
        let (name, rest) = line.split_at(line.find(['{', ' ', '\t']).unwrap_or(line.len()));
        let Some((scope @ ("node" | "container"), metric)) = name.split_once('_') else { return Some(()) };
        let series = Series::parse(rest)?;
        match metric {
            "cpu_usage_seconds_total" => {
                let sample = self.sample(scope, &series)?;
                sample.cpu_seconds = series.value;
                sample.time = series.time.unwrap_or(now);
            }
            "memory_working_set_bytes" => self.sample(scope, &series)?.memory_bytes = series.value,
            "start_time_seconds" => {
                self.sample(scope, &series)?.start_time =
                    Timestamp::from_millisecond((series.value * 1e3) as i64).ok()?;
            }
            _ => {}
        }
        Some(())
    }

    fn sample(&mut self, scope: &str, series: &Series<'_>) -> Option<&mut Sample> {
        if scope == "node" {
            return Some(self.node.get_or_insert_default());
        }
        let pod = ObjectKey::new(series.label("namespace")?, series.label("pod")?);
        Some(self.pods.entry(pod).or_default().entry(series.label("container")?.to_owned()).or_default())
    }
}

impl Sample {
    fn is_complete(&self) -> bool {
        [self.cpu_seconds, self.memory_bytes].iter().all(|value| value.is_finite() && *value > 0.0)
    }
}

impl<'a> Series<'a> {
    /// Parses what follows the metric name. Label values stay escaped: Kubernetes names need no escapes.
    fn parse(mut rest: &'a str) -> Option<Self> {
        let mut labels = Vec::new();
        if let Some(mut label_text) = rest.strip_prefix('{') {
            while !label_text.starts_with('}') {
                let (name, quoted) = label_text.split_once("=\"")?;
                let end = closing_quote(quoted)?;
                labels.push((name, &quoted[..end]));
                label_text = quoted[end + 1..].trim_start_matches([',', ' ']);
            }
            rest = &label_text[1..];
        }
        let mut fields = rest.split_whitespace();
        let value = fields.next()?.parse().ok()?;
        let time = match fields.next() {
            Some(milliseconds) => Some(Timestamp::from_millisecond(milliseconds.parse().ok()?).ok()?),
            None => None,
        };
        Some(Self { labels, value, time })
    }

    fn label(&self, name: &str) -> Option<&'a str> {
        self.labels.iter().find(|(label, _)| *label == name).map(|(_, value)| *value)
    }
}

fn closing_quote(text: &str) -> Option<usize> {
    let mut escaped = false;
    text.bytes().position(|byte| {
        let closes = byte == b'"' && !escaped;
        escaped = byte == b'\\' && !escaped;
        closes
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
# HELP node_cpu_usage_seconds_total [STABLE] Cumulative cpu time consumed by the node in core-seconds
# TYPE node_cpu_usage_seconds_total counter
node_cpu_usage_seconds_total 357.25
node_memory_working_set_bytes 1.5e+09
node_swap_usage_bytes 0
container_cpu_usage_seconds_total{container="app",namespace="shop",pod="web"} 4.5 20000
container_memory_working_set_bytes{note="a\"},b",pod="web",namespace="shop",container="app",} 4096 21000
container_start_time_seconds{container="app",namespace="shop",pod="web"} 1.5
container_cpu_usage_seconds_total{container="app",namespace="shop",pod="starting"} 1 20000
container_memory_working_set_bytes{container="app",namespace="shop",pod="starting"} 4096 20000
container_start_time_seconds{container="sidecar",namespace="shop",pod="starting"} 19
pod_cpu_usage_seconds_total{namespace="shop",pod="web"} 4.6 20000
resource_scrape_error 0
"#;

    fn at(milliseconds: i64) -> Timestamp {
        Timestamp::from_millisecond(milliseconds).unwrap()
    }

    #[test]
    fn reads_the_node_and_the_pods_whose_containers_are_all_measured() {
        let node = Sample { time: at(99), start_time: at(0), cpu_seconds: 357.25, memory_bytes: 1.5e9 };
        let app = Sample { time: at(20_000), start_time: at(1500), cpu_seconds: 4.5, memory_bytes: 4096.0 };
        let pods = [(ObjectKey::new("shop", "web"), [("app".to_owned(), app)].into())].into();
        assert_eq!(Samples::parse(TEXT, at(99)).unwrap(), Samples { node: Some(node), pods });
    }

    #[test]
    fn impossible_values_are_dropped() {
        for value in ["0", "-1", "NaN", "+Inf"] {
            assert_eq!(Samples::parse(&TEXT.replace("357.25", value), at(0)).unwrap().node, None, "{value}");
        }
    }

    #[test]
    fn a_malformed_line_is_reported_by_number() {
        for rest in ["", " x", " 1 soon", "{pod=\"web} 1", "{pod=\"web\"", "{pod=\"web\"} 1"] {
            let error = Samples::parse(&format!("# comment\ncontainer_cpu_usage_seconds_total{rest}"), at(0));
            assert_eq!(error.unwrap_err().to_string(), "invalid metrics at line 2", "{rest}");
        }
    }
}
