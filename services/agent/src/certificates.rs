//! Renews a machine's certificates. Services reload the files, so a renewal restarts nothing.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use nix::sys::signal::Signal;
use trireme_certificates::{Certificate, Invalid};
use trireme_client::{Client, Config};
use trireme_cluster::{Component, Plan};
use trireme_machine::process::Processes;
use trireme_pki::{Pki, rotation::JOURNAL_FILE};
use trireme_service::tasks::{self, OnPanic, Tasks};

const INTERVAL: Duration = Duration::from_secs(3600);
/// How often the certificates are compared with the clock, which may have been corrected since they were issued.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Obtains and renews the certificates that a joined node requests from the cluster.
pub(crate) fn keep_requested(plan: &Plan, tasks: &Tasks) -> anyhow::Result<()> {
    for requested in &plan.requested {
        let client = Client::new(Config::from_kubeconfig(&requested.kubeconfig, None)?)?;
        let certificate = Certificate { identity: requested.identity.clone(), file: requested.file.clone() };
        let renewal = async move { certificate.keep_renewed(&client, || {}).await };
        tasks.spawn_until_shutdown("certificate renewal", OnPanic::Log, renewal);
    }
    Ok(())
}

/// Reissues the certificates that a control plane's host signs itself, once they are about to expire or the clock has
/// left their period. Never returns.
pub(crate) async fn keep_issued(processes: Processes) {
    // The command that submitted the plan has just issued them.
    let mut last_renewal = Instant::now();
    loop {
        tokio::time::sleep(CLOCK_CHECK_INTERVAL).await;
        let is_due = last_renewal.elapsed() >= INTERVAL;
        if is_due {
            last_renewal = Instant::now();
        }
        let processes = processes.clone();
        let renew = move || if is_due { reissue(&processes) } else { follow_clock(&processes) };
        if let Ok(Err(error)) = tasks::blocking(renew).await {
            tracing::warn!("failed to renew certificates: {error:#}");
        }
    }
}

/// Reissues the certificates if one is outside its period, and otherwise only reads them.
fn follow_clock(processes: &Processes) -> anyhow::Result<()> {
    let Some(plan) = processes.plan() else { return Ok(()) };
    for identity in plan.issued() {
        let file = processes.root().join(format!("pki/{}.crt", identity.file));
        let certificate = Certificate { identity: identity.clone(), file };
        if let Err(invalid @ (Invalid::NotYetValid { .. } | Invalid::Expired { .. })) = certificate.check() {
            tracing::warn!(file = %certificate.file.display(), "the certificate {invalid}");
            return reissue(processes);
        }
    }
    Ok(())
}

fn reissue(processes: &Processes) -> anyhow::Result<()> {
    let Some(plan) = processes.plan().filter(|plan| plan.issued().next().is_some()) else { return Ok(()) };
    let directory = processes.root().join("pki");
    // Opening a directory without it would generate another CA.
    fs::metadata(directory.join("ca.key")).context("ca.key")?;
    ensure!(!directory.join(JOURNAL_FILE).exists(), "a key rotation was interrupted; run it again");
    let (pki, mut has_renewed) = (Pki::open(&directory)?, false);
    for identity in plan.issued() {
        let file = directory.join(format!("{}.crt", identity.file));
        let before = fs::read(&file).ok();
        match pki.issue(identity) {
            Ok(_) if fs::read(&file).ok() == before => {}
            Ok(_) => {
                tracing::info!(file = %file.display(), "renewed certificate");
                has_renewed = true;
            }
            Err(error) => tracing::warn!(%error, "failed to renew certificate"),
        }
    }
    let needs_signal = |name: &&String| has_renewed && Component::of(name).is_some_and(|c| c.reloads_on_signal);
    let names = plan.processes.iter().map(|process| &process.name).filter(needs_signal);
    names.filter_map(|name| processes.find(name)).try_for_each(|process| process.signal(Signal::SIGHUP))
}

#[cfg(test)]
mod tests {
    use trireme_cluster::{ControlPlane, Machine, Process, ReadinessCheck, Role, Spec};

    use super::*;
    use trireme_machine::process::POLL_INTERVAL;

    #[test]
    fn a_certificate_from_the_future_is_replaced_at_the_next_check_of_the_clock() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let processes = Processes::new(&root);
        let host = ControlPlane::new([10, 200, 0, 1].into(), String::new(), Vec::new());
        let mut machine = Machine::new(Role::ControlPlane(host), root.clone());
        machine.selected = ["scheduler"].into();
        machine.ports = trireme_cluster::ports(1, 1, &[]).into_iter().map(|port| (port.name, 1)).collect();
        let plan = trireme_cluster::plan(&Spec::default(), &machine).unwrap();
        let identity = plan.issued().find(|identity| identity.common_name == "system:kube-scheduler").unwrap().clone();
        processes.submit(plan).unwrap();
        let file = Pki::open(&root.join("pki")).unwrap().issue(&identity).unwrap().cert;
        follow_clock(&processes).unwrap();
        assert!(!root.join("pki/apiserver.crt").exists(), "nothing is issued while the clock is right");

        fs::write(&file, include_str!("../testdata/scheduler-2090.crt")).unwrap();
        let certificate = Certificate { identity, file };
        assert!(matches!(certificate.check(), Err(Invalid::NotYetValid { .. })));
        follow_clock(&processes).unwrap();
        certificate.check().unwrap();
    }

    #[test]
    fn a_missing_certificate_is_reissued_and_the_bus_is_signaled() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let (processes, certificate) = (Processes::new(&root), root.join("pki/apiserver.crt"));
        let host = ControlPlane::new([10, 200, 0, 1].into(), String::new(), Vec::new());
        let machine = Machine::new(Role::ControlPlane(host), root.clone());
        let mut plan = trireme_cluster::plan(&Spec::default(), &machine).unwrap();
        plan.processes.push(Process::new("nats", "/bin/sleep", &["600"], ReadinessCheck::Tcp(1)));
        processes.submit(plan.clone()).unwrap();
        assert!(reissue(&processes).is_err(), "there is no CA");

        Pki::open(&root.join("pki")).unwrap();
        reissue(&processes).unwrap();
        processes.start(&plan.processes[0]).unwrap();
        let (nats, issued) = (processes.find("nats").unwrap(), fs::read(&certificate).unwrap());
        reissue(&processes).unwrap();
        assert_eq!(fs::read(&certificate).unwrap(), issued);

        fs::remove_file(&certificate).unwrap();
        reissue(&processes).unwrap();
        assert!(fs::read_to_string(&certificate).unwrap().contains("BEGIN CERTIFICATE"));
        let deadline = Instant::now() + Duration::from_secs(60);
        while nats.is_running() && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
        assert_eq!(nats.exit().as_deref(), Some("was killed by SIGHUP"));
    }
}
