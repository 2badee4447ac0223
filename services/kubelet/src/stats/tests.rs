//! The output formats. Names, labels and timestamps are those of the upstream kubelet.

use super::model::{ContainerStats, Filesystem, NodeStats, PodStats, Snapshot, VolumeStats};
use super::probes::ProbeMetrics;
use super::summary::Summary;
use super::{cadvisor, resource, volume_metrics};
use crate::cgroup::{Cpu, Memory, Usage};
use crate::probe::{Kind, Observation};
use crate::volumes::ClaimRef;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use std::time::Duration;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn usage(id: &str, cpu_seconds: u64, working_set: u64) -> Option<Usage> {
    Some(Usage {
        disks: Default::default(),
        id: id.into(),
        time: at(1_700_000_100),
        cpu: Some(Cpu { total: cpu_seconds * 1_000_000_000, nano_cores: Some(5), ..Cpu::default() }),
        memory: Some(Memory { working_set, ..Memory::default() }),
        threads: None,
    })
}

fn snapshot() -> Snapshot {
    let used = |used_bytes| Filesystem { used_bytes, capacity_bytes: 1000, ..Filesystem::default() };
    let container = ContainerStats {
        name: "app".into(),
        id: "abc".into(),
        image: "odd\"image".into(),
        start_time: at(1_700_000_000),
        usage: usage("/kubepods/podu/abc", 2, 200),
        rootfs: Some(used(10)),
        logs: Some(used(20)),
    };
    let claimed = ClaimRef { namespace: "shop".into(), claim: "data".into(), volume: "pv".into(), gid: None };
    let pod = PodStats {
        name: "web".into(),
        namespace: "shop".into(),
        uid: "u".into(),
        usage: usage("/kubepods/podu", 3, 300),
        containers: vec![container],
        volumes: vec![
            VolumeStats { name: "db".into(), claim_ref: Some(claimed), is_ephemeral_storage: false, fs: used(500) },
            VolumeStats { name: "tmp".into(), claim_ref: None, is_ephemeral_storage: true, fs: used(40) },
        ],
        ..PodStats::default()
    };
    let node =
        NodeStats { usage: usage("/", 9, 900), memory_capacity: 4000, fs: Some(used(700)), ..Default::default() };
    Snapshot { node, pods: vec![pod] }
}

fn samples(text: &str) -> Vec<&str> {
    text.lines().filter(|line| !line.starts_with('#')).collect()
}

#[test]
fn resource_metrics_have_sample_timestamps() {
    let expected = [
        r#"container_cpu_usage_seconds_total{container="app",namespace="shop",pod="web"} 2 1700000100000"#,
        r#"container_memory_working_set_bytes{container="app",namespace="shop",pod="web"} 200 1700000100000"#,
        r#"container_start_time_seconds{container="app",namespace="shop",pod="web"} 1700000000"#,
        "node_cpu_usage_seconds_total 9 1700000100000",
        "node_memory_working_set_bytes 900 1700000100000",
        r#"pod_cpu_usage_seconds_total{namespace="shop",pod="web"} 3 1700000100000"#,
        r#"pod_memory_working_set_bytes{namespace="shop",pod="web"} 300 1700000100000"#,
        "resource_scrape_error 0",
    ];
    assert_eq!(samples(&resource::render(Some(&snapshot()))), expected);
    assert_eq!(samples(&resource::render(None)), ["resource_scrape_error 1"]);
}

#[test]
fn cadvisor_series_distinguish_node_pod_and_container() {
    let text = cadvisor::render(&snapshot());
    let name = "container_memory_working_set_bytes";
    let series: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix(name)).collect();
    let expected = [
        r#"{container="",id="/",image="",name="",namespace="",pod=""} 900 1700000100000"#,
        r#"{container="",id="/kubepods/podu",image="",name="",namespace="shop",pod="web"} 300 1700000100000"#,
        r#"{container="app",id="/kubepods/podu/abc",image="odd\"image",name="abc",namespace="shop",pod="web"} 200 1700000100000"#,
    ];
    assert_eq!(series, expected);
    assert_eq!(text.matches(&format!("# TYPE {name} gauge\n")).count(), 1);
}

#[test]
fn the_summary_has_start_times_volumes_and_ephemeral_storage() {
    let summary = serde_json::to_value(Summary::from(snapshot())).unwrap();
    let time = "2023-11-14T22:15:00Z";
    assert_eq!(summary["node"]["memory"], json!({"time": time, "availableBytes": 3100, "workingSetBytes": 900}));
    let pod = &summary["pods"][0];
    assert_eq!(pod["cpu"], json!({"time": time, "usageNanoCores": 5, "usageCoreNanoSeconds": 3_000_000_000_u64}));
    assert_eq!(pod["containers"][0]["startTime"], "2023-11-14T22:13:20Z");
    assert_eq!(pod["volume"][0]["pvcRef"], json!({"name": "data", "namespace": "shop"}));
    assert_eq!(pod["ephemeral-storage"]["usedBytes"], 10 + 20 + 40);
}

#[test]
fn a_claim_that_two_pods_mount_is_reported_once() {
    let volumes = snapshot().pods.remove(0).volumes;
    let text = volume_metrics::render(&[volumes.clone(), volumes].concat());
    assert_eq!(samples(&text).len(), 6);
    assert!(text.contains("kubelet_volume_stats_used_bytes{namespace=\"shop\",persistentvolumeclaim=\"data\"} 500\n"));
}

#[test]
fn probes_are_counted_until_their_pod_stops() {
    let pod = json!({"metadata": {"name": "web", "namespace": "shop", "uid": "u"}});
    let mut metrics = ProbeMetrics::default();
    for success in [true, true, false] {
        metrics.record(&Observation {
            pod: serde_json::from_value(pod.clone()).unwrap(),
            container: "app".into(),
            kind: Kind::Readiness,
            success: Some(success),
            duration: Duration::from_millis(20),
        });
    }
    let (text, identity) = (metrics.render(), r#"container="app",namespace="shop",pod="web""#);
    for line in [
        format!(r#"prober_probe_total{{{identity},pod_uid="u",probe_type="Readiness",result="successful"}} 2"#),
        format!(r#"prober_probe_total{{{identity},pod_uid="u",probe_type="Readiness",result="failed"}} 1"#),
        format!(r#"prober_probe_duration_seconds_bucket{{{identity},probe_type="Readiness",le="0.01"}} 0"#),
        format!(r#"prober_probe_duration_seconds_bucket{{{identity},probe_type="Readiness",le="0.025"}} 2"#),
    ] {
        assert!(samples(&text).contains(&line.as_str()), "{line} in {text}");
    }
    metrics.forget("u");
    assert_eq!(metrics.render(), "");
}
