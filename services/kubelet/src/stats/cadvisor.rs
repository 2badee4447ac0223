//! `/metrics/cadvisor`: the series that common dashboards and alerts use, with cAdvisor's names and labels.
//!
//! As in cAdvisor, the series of a whole Pod have an empty `container` label, and the node's have `id="/"`.

use super::exposition::{Exposition, Family, Labels, counter, gauge, seconds};
use super::model::{ContainerStats, Network, PodStats, Snapshot, Traffic};
use crate::cgroup::{Cpu, Memory, Usage};

pub(crate) fn render(snapshot: &Snapshot) -> String {
    let mut out = Exposition::default();
    let node = &snapshot.node;
    out.add(gauge("machine_cpu_cores", "Logical CPU cores."), &[], node.cores as f64, None);
    out.add(gauge("machine_memory_bytes", "Memory of the machine."), &[], node.memory_capacity as f64, None);
    for usage in node.usage.iter().chain(&node.pods_usage) {
        add_usage(&mut out, &labels(&usage.id, None, None), usage);
    }
    add_network(&mut out, &labels("/", None, None), node.network.as_ref());
    for pod in &snapshot.pods {
        if let Some(usage) = &pod.usage {
            let labels = labels(&usage.id, Some(pod), None);
            add_usage(&mut out, &labels, usage);
            add_network(&mut out, &labels, pod.network.as_ref());
        }
        for container in &pod.containers {
            add_container(&mut out, pod, container);
        }
    }
    out.finish()
}

fn labels<'a>(
    id: &'a str,
    pod: Option<&'a PodStats>,
    container: Option<&'a ContainerStats>,
) -> [(&'a str, &'a str); 6] {
    [
        ("container", container.map_or("", |container| &container.name)),
        ("id", id),
        ("image", container.map_or("", |container| &container.image)),
        ("name", container.map_or("", |container| &container.id)),
        ("namespace", pod.map_or("", |pod| &pod.namespace)),
        ("pod", pod.map_or("", |pod| &pod.name)),
    ]
}

fn add_container(out: &mut Exposition, pod: &PodStats, container: &ContainerStats) {
    let Some(usage) = &container.usage else { return };
    let labels = labels(&usage.id, Some(pod), Some(container));
    add_usage(out, &labels, usage);
    let started = container.start_time.as_second() as f64;
    out.add(gauge("container_start_time_seconds", "Start of the container, in Unix time."), &labels, started, None);
    if let Some(fs) = container.rootfs {
        let used = gauge("container_fs_usage_bytes", "Bytes in the container's writable layer.");
        let capacity = gauge("container_fs_limit_bytes", "Capacity of the filesystem of the writable layer.");
        out.add(used, &labels, fs.used_bytes as f64, Some(fs.time));
        out.add(capacity, &labels, fs.capacity_bytes as f64, Some(fs.time));
    }
}

type Sample = (Family, Option<f64>);

fn add_usage(out: &mut Exposition, labels: &Labels<'_>, usage: &Usage) {
    let time = Some(usage.time);
    if let Some(cpu) = usage.cpu {
        let family = counter("container_cpu_usage_seconds_total", "CPU time used.");
        out.add(family, &[labels, &[("cpu", "total")]].concat(), seconds(cpu.total), time);
    }
    add_disks(out, labels, usage);
    let general = [
        (gauge("container_last_seen", "When the container was last measured."), Some(usage.time.as_second() as f64)),
        (gauge("container_threads", "Threads in the container."), float(usage.threads)),
    ];
    let cpu = usage.cpu.into_iter().flat_map(cpu_samples);
    for (family, value) in cpu.chain(usage.memory.into_iter().flat_map(memory_samples)).chain(general) {
        if let Some(value) = value {
            out.add(family, labels, value, time);
        }
    }
}

fn add_disks(out: &mut Exposition, labels: &Labels<'_>, usage: &Usage) {
    for (number, disk) in &usage.disks {
        let link = std::fs::read_link(format!("/sys/dev/block/{number}")).unwrap_or_default();
        let device = link.file_name().map_or_else(|| number.clone(), |name| format!("/dev/{}", name.display()));
        let labels = [labels, &[("device", device.as_str())]].concat();
        for (family, value) in [
            (counter("container_fs_reads_total", "Completed reads."), disk.reads),
            (counter("container_fs_writes_total", "Completed writes."), disk.writes),
            (counter("container_fs_reads_bytes_total", "Bytes read."), disk.read_bytes),
            (counter("container_fs_writes_bytes_total", "Bytes written."), disk.written_bytes),
        ] {
            out.add(family, &labels, value as f64, Some(usage.time));
        }
    }
}

fn cpu_samples(Cpu { user, system, quota, .. }: Cpu) -> [Sample; 7] {
    [
        (counter("container_cpu_user_seconds_total", "CPU time used in user mode."), user.map(seconds)),
        (counter("container_cpu_system_seconds_total", "CPU time used in the kernel."), system.map(seconds)),
        (counter("container_cpu_cfs_periods_total", "Elapsed quota periods."), quota.map(|quota| quota.periods as f64)),
        (
            counter("container_cpu_cfs_throttled_periods_total", "Periods in which the container was throttled."),
            quota.map(|quota| quota.throttled_periods as f64),
        ),
        (
            counter("container_cpu_cfs_throttled_seconds_total", "Time for which the container was throttled."),
            quota.map(|quota| seconds(quota.throttled_nanos)),
        ),
        (gauge("container_spec_cpu_quota", "CPU quota in microseconds."), quota.map(|quota| quota.quota_micros as f64)),
        (
            gauge("container_spec_cpu_period", "CPU period in microseconds."),
            quota.map(|quota| quota.period_micros as f64),
        ),
    ]
}

fn memory_samples(memory: Memory) -> [Sample; 7] {
    [
        (gauge("container_memory_working_set_bytes", "Working set."), Some(memory.working_set as f64)),
        (gauge("container_memory_usage_bytes", "Memory used, including all page cache."), float(memory.usage)),
        (gauge("container_memory_rss", "Anonymous memory in bytes."), float(memory.rss)),
        (gauge("container_memory_cache", "Page cache in bytes."), float(memory.cache)),
        (gauge("container_memory_swap", "Swap used in bytes."), float(memory.swap)),
        (gauge("container_spec_memory_limit_bytes", "Memory limit, or 0."), Some(memory.limit.unwrap_or(0) as f64)),
        (counter("container_oom_events_total", "Processes killed for lack of memory."), float(memory.oom_kills)),
    ]
}

fn add_network(out: &mut Exposition, labels: &Labels<'_>, network: Option<&Network>) {
    const RECEIVE: [Family; 4] = [
        counter("container_network_receive_bytes_total", "Bytes received."),
        counter("container_network_receive_packets_total", "Packets received."),
        counter("container_network_receive_errors_total", "Errors while receiving."),
        counter("container_network_receive_packets_dropped_total", "Packets dropped while receiving."),
    ];
    const TRANSMIT: [Family; 4] = [
        counter("container_network_transmit_bytes_total", "Bytes transmitted."),
        counter("container_network_transmit_packets_total", "Packets transmitted."),
        counter("container_network_transmit_errors_total", "Errors while transmitting."),
        counter("container_network_transmit_packets_dropped_total", "Packets dropped while transmitting."),
    ];
    let Some(network) = network else { return };
    for interface in &network.interfaces {
        let labels = [labels, &[("interface", interface.name.as_str())]].concat();
        for (families, traffic) in [(RECEIVE, interface.receive), (TRANSMIT, interface.transmit)] {
            let Traffic { bytes, packets, errors, dropped } = traffic;
            for (family, value) in families.into_iter().zip([bytes, packets, errors, dropped]) {
                out.add(family, &labels, value as f64, Some(network.time));
            }
        }
    }
}

fn float(number: Option<u64>) -> Option<f64> {
    number.map(|number| number as f64)
}
