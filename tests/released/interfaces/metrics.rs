//! The names of metrics. They are read from the sources, because a service exports most only after their first event.

use std::{fs, path::Path};

use trireme_testkit::released;

/// The calls that take a metric's name. `set_gauge` takes the end of the name of a flow control metric.
const MACROS: [&str; 4] = ["counter!(", "gauge!(", "histogram!(", "set_gauge("];

/// Strings that only look like metrics.
const OTHER_NAMES: &str = "apiserver_id_hash container_engine_t container_init_t container_kvm_t trireme_author_key";

/// Outside those macros, a string is a metric's name if it has one of these prefixes and at least three words.
const PREFIXES: &str =
    "apiserver cloudprovider container etcd kubelet kubeproxy machine metrics node pod process recorder trireme";

/// The metrics in a file, without its comments and tests.
fn describe(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: String = code.lines().map(str::trim).filter(|line| !line.starts_with("//")).collect();
    let code = code.replace("# TYPE ", "\"").replace(" gauge\\n", "\"");
    let pieces: Vec<_> = code.split('"').collect();
    let is_metric = |before: &str, name: &str| {
        let is_identifier = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
        let words: Vec<_> = name.split('_').collect();
        let has_prefix = words.len() >= 3 && PREFIXES.split(' ').any(|prefix| prefix == words[0]);
        let is_other = OTHER_NAMES.split(' ').any(|other| other == name);
        is_identifier && !is_other && (has_prefix || MACROS.iter().any(|call| before.ends_with(call)))
    };
    pieces.windows(2).filter(|pair| is_metric(pair[0], pair[1])).map(|pair| pair[1].to_owned()).collect()
}

fn scan(path: &Path) -> anyhow::Result<Vec<String>> {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    if name.ends_with("tests") || name == "testing" {
        Ok(Vec::new())
    } else if path.is_dir() {
        Ok(fs::read_dir(path)?.map(|entry| scan(&entry?.path())).collect::<anyhow::Result<Vec<_>>>()?.concat())
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        Ok(describe(&fs::read_to_string(path)?))
    } else {
        Ok(Vec::new())
    }
}

#[test]
fn released_metrics_keep_their_names() -> anyhow::Result<()> {
    let mut lines = Vec::new();
    // A name must stay in its service: another one may only read the metric, or export its own by that name.
    for service in fs::read_dir(crate::repository().join("services"))? {
        let service = service?;
        lines.extend(scan(&service.path())?.iter().map(|name| format!("{name}: {}", service.file_name().display())));
    }
    lines.extend(scan(&crate::repository().join("crates"))?.iter().map(|name| format!("{name}: shared")));
    released::check("metrics", &lines)
}

#[test]
fn a_name_that_survives_only_in_a_comment_or_test_is_a_break() {
    let before = describe("metrics::counter!(\n    \"dns_total\", \"zone\" => zone);\nconst A: &str = \"etcd_a_b\";");
    assert_eq!(before, ["dns_total", "etcd_a_b"]);
    let after = describe("// counter!(\"dns_total\")\n#[cfg(test)]\nmod tests {\n    \"etcd_a_b\"\n}");
    assert_eq!(crate::breaks(&before, &after), ["dns_total is gone", "etcd_a_b is gone"]);
}
