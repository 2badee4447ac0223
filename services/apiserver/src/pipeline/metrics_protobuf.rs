//! `/metrics` in Prometheus' protobuf format, the only one that has native histograms.

use std::collections::BTreeMap;

use prost::Message;
use trireme_service::endpoints;

use super::native_histogram::{self, Buckets, Labels};

pub(super) const MEDIA_TYPE: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// The values of `io.prometheus.client.MetricType`.
const COUNTER: i32 = 0;
const GAUGE: i32 = 1;
const HISTOGRAM: i32 = 4;

// The fields of `io.prometheus.client` that are used here.

#[derive(Message)]
struct Family {
    #[prost(string, required, tag = "1")]
    name: String,
    #[prost(int32, required, tag = "3")]
    kind: i32,
    #[prost(message, repeated, tag = "4")]
    metrics: Vec<Metric>,
}

#[derive(Message)]
struct Metric {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<LabelPair>,
    #[prost(message, optional, tag = "2")]
    gauge: Option<Number>,
    #[prost(message, optional, tag = "3")]
    counter: Option<Number>,
    #[prost(message, optional, tag = "7")]
    histogram: Option<Histogram>,
}

#[derive(Message)]
struct LabelPair {
    #[prost(string, required, tag = "1")]
    name: String,
    #[prost(string, required, tag = "2")]
    value: String,
}

#[derive(Message)]
struct Number {
    #[prost(double, required, tag = "1")]
    value: f64,
}

#[derive(Message)]
struct Histogram {
    #[prost(uint64, required, tag = "1")]
    count: u64,
    #[prost(double, required, tag = "2")]
    sum: f64,
    #[prost(message, repeated, tag = "3")]
    buckets: Vec<ClassicBucket>,
    #[prost(sint32, optional, tag = "5")]
    schema: Option<i32>,
    #[prost(double, optional, tag = "6")]
    zero_threshold: Option<f64>,
    #[prost(uint64, optional, tag = "7")]
    zero_count: Option<u64>,
    #[prost(message, repeated, tag = "12")]
    spans: Vec<Span>,
    #[prost(sint64, repeated, packed = "false", tag = "13")]
    deltas: Vec<i64>,
}

#[derive(Message)]
struct ClassicBucket {
    #[prost(uint64, required, tag = "1")]
    cumulative_count: u64,
    #[prost(double, required, tag = "2")]
    upper_bound: f64,
}

/// Consecutive native buckets. The offset is the gap since the previous span, or the index of the first bucket.
#[derive(Message)]
struct Span {
    #[prost(sint32, required, tag = "1")]
    offset: i32,
    #[prost(uint32, required, tag = "2")]
    length: u32,
}

/// Whether a client's first choice is this format, as when Prometheus scrapes native histograms.
pub(super) fn is_preferred(accept: &str) -> bool {
    let first = accept.split(',').next().unwrap_or_default();
    MEDIA_TYPE.split("; ").all(|part| first.split(';').any(|found| found.trim() == part))
}

/// The metrics of this process, followed by further ones that are given in the text format.
pub(super) fn render(further: &str) -> Vec<u8> {
    // In this order the classic buckets have every request that the native ones do.
    let native = native_histogram::snapshot();
    let text = endpoints::metrics().body + further;
    convert(&text, &native).iter().flat_map(Message::encode_length_delimited_to_vec).collect()
}

/// Converts the text format, in which each family starts with its type.
fn convert(text: &str, native: &BTreeMap<Labels, Buckets>) -> Vec<Family> {
    let convert = |section: &str| {
        let mut lines = section.lines();
        let (name, kind) = lines.next()?.split_once(' ')?;
        let kind = match kind {
            "counter" => COUNTER,
            "histogram" => HISTOGRAM,
            _ => GAUGE,
        };
        let mut series: BTreeMap<Labels, Metric> = BTreeMap::new();
        for (suffix, mut labels, value) in lines.filter_map(|line| parse_sample(line.strip_prefix(name)?)) {
            let bound = labels.extract_if(.., |(name, _)| suffix == "_bucket" && name == "le").last();
            let metric = series.entry(labels).or_default();
            match (kind, suffix, bound.and_then(|(_, bound)| bound.parse::<f64>().ok())) {
                (COUNTER, "", _) => metric.counter = Some(Number { value }),
                (GAUGE, "", _) => metric.gauge = Some(Number { value }),
                (HISTOGRAM, "_sum", _) => metric.histogram.get_or_insert_default().sum = value,
                (HISTOGRAM, "_count", _) => metric.histogram.get_or_insert_default().count = value as u64,
                (HISTOGRAM, _, Some(upper_bound)) if upper_bound.is_finite() => {
                    let bucket = ClassicBucket { cumulative_count: value as u64, upper_bound };
                    metric.histogram.get_or_insert_default().buckets.push(bucket);
                }
                _ => {}
            }
        }
        let finish = |(labels, mut metric): (Labels, Metric)| {
            if let Some(histogram) = metric.histogram.as_mut().filter(|_| name == native_histogram::NAME) {
                histogram.add_native(native.get(&labels).unwrap_or(&Buckets::default()));
            }
            Metric { labels: labels.into_iter().map(|(name, value)| LabelPair { name, value }).collect(), ..metric }
        };
        let metrics = Vec::from_iter(series.into_iter().map(finish));
        (!metrics.is_empty()).then(|| Family { name: name.to_owned(), kind, metrics })
    };
    format!("\n{text}").split("\n# TYPE ").skip(1).filter_map(convert).collect()
}

/// Parses `SUFFIX{NAME="VALUE",…} NUMBER`.
fn parse_sample(line: &str) -> Option<(&str, Labels, f64)> {
    let (series, value) = line.rsplit_once(' ')?;
    let (suffix, mut rest) = series.split_once('{').unwrap_or((series, ""));
    let mut labels = Labels::new();
    while let Some((name, quoted)) = rest.split_once("=\"") {
        let (mut characters, mut value) = (quoted.chars(), String::new());
        loop {
            match characters.next()? {
                '"' => break,
                '\\' => value.extend(characters.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })),
                character => value.push(character),
            }
        }
        labels.push((name.trim_start_matches(',').to_owned(), value));
        rest = characters.as_str();
    }
    labels.sort();
    Some((suffix, labels, value.parse().ok()?))
}

impl Histogram {
    /// The two kinds of buckets share one count, which Prometheus checks against the native ones.
    fn add_native(&mut self, Buckets { sum, zeros, counts }: &Buckets) {
        (self.sum, self.count) = (*sum, zeros + counts.values().sum::<u64>());
        for bucket in &mut self.buckets {
            bucket.cumulative_count = bucket.cumulative_count.min(self.count);
        }
        (self.schema, self.zero_count) = (Some(native_histogram::SCHEMA), Some(*zeros));
        self.zero_threshold = Some(native_histogram::ZERO_THRESHOLD);
        let (mut next, mut previous) = (0, 0);
        for (&index, &count) in counts {
            match self.spans.last_mut() {
                Some(span) if index == next => span.length += 1,
                _ => self.spans.push(Span { offset: index - next, length: 1 }),
            }
            self.deltas.push(count.cast_signed() - previous);
            (next, previous) = (index + 1, count.cast_signed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The indexes follow Prometheus' specification of native histograms: an upper bound is inclusive.
    #[test]
    fn a_histogram_has_classic_and_native_buckets() {
        let mut buckets = Buckets::default();
        [0.0, 0.5, 1.0, 1.0, 1.05].into_iter().for_each(|seconds| buckets.record(seconds));
        let labels = vec![("a".to_owned(), "x \"y\",\n".to_owned())];
        let text = r#"# TYPE up gauge
up 1

# TYPE NAME histogram
NAME_bucket{a="x \"y\",\n",le="0.5"} 2
NAME_bucket{a="x \"y\",\n",le="5"} 6
NAME_bucket{a="x \"y\",\n",le="+Inf"} 6
NAME_count{a="x \"y\",\n"} 6
"#;
        let families = convert(&text.replace("NAME", native_histogram::NAME), &[(labels, buckets)].into());
        assert_eq!(families[0].encode_to_vec(), b"\x0a\x02up\x18\x01\x22\x0b\x12\x09\x09\0\0\0\0\0\0\xf0\x3f");
        let histogram = families[1].metrics[0].histogram.as_ref().unwrap();
        assert_eq!((histogram.count, histogram.zero_count), (5, Some(1)));
        assert!(histogram.buckets.iter().map(|bucket| bucket.cumulative_count).eq([2, 5]));
        assert!(histogram.spans.iter().map(|span| (span.offset, span.length)).eq([(-8, 1), (7, 2)]));
        assert_eq!(histogram.deltas, [1, 1, -1]);
    }

    #[test]
    fn text_is_served_unless_protobuf_comes_first() {
        let protobuf = MEDIA_TYPE.replace(' ', "");
        assert!(is_preferred(&format!("{protobuf};q=0.6,text/plain;version=0.0.4;q=0.3")));
        assert!(!is_preferred(&format!("text/plain,{protobuf};q=0.1")) && !is_preferred("*/*"));
    }
}
