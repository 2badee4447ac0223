//! Renders the report as text.

use trireme_client::leases::WorkerLoad;
use trireme_lifecycle::backup::schedule::Summary;

use super::{ClusterStatus, Health, Report};
use crate::version;

fn backup_lines(Summary { last, next, .. }: &Summary) -> [String; 2] {
    let last = last.as_ref().map(|last| {
        let encryption = if last.encrypted { "encrypted" } else { "not encrypted" };
        format!("{:.0}, {} ({}, {encryption})", last.time, last.location, indicatif::HumanBytes(last.bytes))
    });
    let next = next.map(|time| format!("{time:.0}"));
    [("Last backup:      ", last), ("Next backup:      ", next)]
        .map(|(label, text)| format!("{label}{}", text.as_deref().unwrap_or("none")))
}

pub(in crate::cluster) fn render(report: &Report) -> String {
    let directory = report.state_dir.display();
    if report.status == ClusterStatus::NotFound {
        return format!("No cluster in {directory}. Create one with `trireme up`, or pass --state-dir.");
    }
    let mut lines =
        vec![format!("Status:           {:?}", report.status), format!("Version:          {}", version::TEXT)];
    lines.extend((!report.state_dir.as_os_str().is_empty()).then(|| format!("State directory:  {directory}")));
    lines.extend(report.server.iter().map(|server| format!("API server:       {server}")));
    lines.extend(report.kubeconfig.iter().map(|file| format!("Kubeconfig:       {}", file.display())));
    lines.extend(report.control_plane.iter().map(|plane| format!("Tolerates:        {}", plane.tolerates.describe())));
    let without_root =
        "Root:             no; the PIDs and endpoints of processes are those in the cluster's namespaces";
    lines.extend((!report.published.is_empty()).then(|| without_root.to_owned()));
    lines.extend(report.backup.iter().flat_map(backup_lines));
    let mut section = |heading: String, rows: Vec<String>| {
        if !rows.is_empty() {
            lines.push(format!("\n{heading}\n{}", rows.join("\n")));
        }
    };
    let names =
        report.nodes.iter().map(|node| &node.name).chain(report.store_members.iter().map(|member| &member.name));
    let name_width = names.map(String::len).fold(16, usize::max);
    let row = |name: &str, status: Health| format!("{name:<name_width$} {:<9}", format!("{status:?}"));
    let machines = report.control_plane.iter().flat_map(|plane| &plane.machines).map(|machine| {
        let status = if machine.ready { Health::Ready } else { Health::NotReady };
        let zone = machine.zone.as_deref().unwrap_or("-");
        let lag = machine.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string());
        let store = format!("{:?}", machine.store);
        format!("{} {:<16} {zone:<12} {store:<12} {lag}", row(&machine.name, status), machine.address)
    });
    let heading = format!(
        "{:<name_width$} {:<9} {:<16} {:<12} {:<12} LAG",
        "CONTROL PLANE", "STATUS", "ADDRESS", "ZONE", "STORE"
    );
    section(heading, machines.collect());
    let processes = report.processes.iter().map(|process| {
        let pid = process.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        let endpoint = process.url.as_deref().or(process.endpoint.as_deref()).unwrap_or("-");
        format!("{} {pid:<8} {:<9} {endpoint}", row(&process.name, process.status), process.restarts)
    });
    section(
        format!("{:<name_width$} {:<9} {:<8} {:<9} ENDPOINT", "PROCESS", "STATUS", "PID", "RESTARTS"),
        processes.collect(),
    );
    let services = report.services.iter().map(|service| {
        let replicas = service.replicas.map_or_else(|| "-".to_owned(), |replicas| replicas.to_string());
        format!("{} {replicas}", row(&service.name, service.status))
    });
    section(format!("{:<name_width$} {:<9} REPLICAS", "SERVICE", "STATUS"), services.collect());
    let members = report.store_members.iter().map(|member| {
        format!(
            "{} {}",
            row(&member.name, if member.reachable { Health::Ready } else { Health::NotReady }),
            member.role
        )
    });
    section(format!("{:<name_width$} {:<9} ROLE", "STORE MEMBER", "STATUS"), members.collect());
    let width = report.workers.iter().map(|worker| worker.identity.len()).max().unwrap_or_default();
    let total = report.workers.iter().map(|worker| worker.keys).sum::<u64>();
    let workers = report.workers.iter().map(|WorkerLoad { identity, shards, parts, keys, rate, .. }| {
        let share =
            (keys * 100 + total / 2).checked_div(total).map_or_else(|| "-".to_owned(), |share| format!("{share}%"));
        let rate = rate.map_or_else(|| "-".to_owned(), |rate| rate.to_string());
        format!("{identity:<width$} {shards:<7} {parts:<6} {keys:<8} {share:<6} {rate}")
    });
    section(
        format!("{:<width$} {:<7} {:<6} {:<8} SHARE  RECONCILES/S", "WORKER", "SHARDS", "PARTS", "OBJECTS"),
        workers.collect(),
    );
    let nodes = report.nodes.iter();
    let nodes = nodes.map(|node| {
        let note = if node.simulated { "  (simulated: no container runs)" } else { "" };
        format!("{} {}{note}", row(&node.name, node.status), node.address.as_deref().unwrap_or("-"))
    });
    section(format!("{:<name_width$} {:<9} ADDRESS", "NODE", "STATUS"), nodes.collect());
    let published = report
        .published
        .iter()
        .map(|it| format!("{:<20} {}", format!("127.0.0.1:{}/{}", it.port, it.protocol), it.name));
    section(format!("{:<20} TARGET", "PUBLISHED"), published.collect());
    section("Problems:".to_owned(), report.problems.iter().map(|problem| format!("  {problem}")).collect());
    section("Warnings:".to_owned(), report.warnings.iter().map(|warning| format!("  {warning}")).collect());
    lines.join("\n")
}
