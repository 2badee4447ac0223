//! Four hosts run a stateful application under random faults. The cluster must converge after each, and use no more
//! memory, descriptors and disk at the end than in the middle.
//!
//! `TRIREME_SOAK_SEED` (1) selects the faults, and `TRIREME_SOAK_MINUTES` (60) how long they continue.
#![allow(clippy::print_stderr, reason = "the run's report")]

use std::{
    collections::BTreeMap,
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use nix::sys::signal::{Signal, kill};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};
use trireme_testkit::poll;

use crate::{
    host::sh,
    lan::Host,
    site::Site,
    support::LONG_TIMEOUT,
    traffic::{WRITER_LABEL, Writer},
};

/// Events and history expire early, so that they reach their final size.
const SPEC: &str = "set: [apiserver.event-ttl=5m, recorder.retention=5m]";
/// One replica on each host, with a volume there.
const JOURNAL: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: journal}
spec:
  replicas: 4
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: journal}}
  template:
    metadata: {labels: {app: journal}}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: journal}}}
      containers:
        - name: echo
          image: trireme.local/echo:1
          readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 2}
          volumeMounts: [{name: data, mountPath: /data}]
      securityContext: {runAsUser: 0}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], storageClassName: local-path, resources: {requests: {storage: 1Mi}}}
";
const HOSTS: usize = 4;
/// The host that is measured. Its processes are frozen and cut off but never restarted, which would hide a leak.
const WITNESS: usize = 2;

#[derive(Debug)]
enum Fault {
    PowerOff(usize),
    Partition(usize),
    /// Cuts off every host of the control plane but this one.
    LoseQuorum(usize),
    Kill(usize, String),
    Freeze(usize, String),
    DeletePod(usize),
}

fn host(site: &mut Site, index: usize) -> &mut Host {
    site.servers.get_mut(index).unwrap_or(&mut site.worker)
}

impl Fault {
    fn choose(site: &mut Site, random: &mut StdRng) -> anyhow::Result<Self> {
        let any = random.random_range(0..HOSTS);
        let mortal = (0..HOSTS).filter(|index| *index != WITNESS).choose(random).context("no host")?;
        // Without systemd, nothing would restart the agent.
        let mut process = |index, random: &mut StdRng| {
            host(site, index).pids()?.into_keys().filter(|name| name != "agent").choose(random).context("no process")
        };
        Ok(match random.random_range(0..10) {
            0 | 1 => Self::PowerOff(mortal),
            2 | 3 => Self::Partition(any),
            4 => Self::LoseQuorum(any % 3),
            5 | 6 => Self::Kill(mortal, process(mortal, random)?),
            7 | 8 => Self::Freeze(any, process(any, random)?),
            _ => Self::DeletePod(any),
        })
    }

    /// Causes the fault, and ends it after this time.
    fn inject(&self, site: &mut Site, duration: Duration) -> anyhow::Result<()> {
        let partition = |site: &mut Site, hosts: &[usize]| {
            hosts.iter().try_for_each(|index| host(site, *index).disconnect())?;
            sleep(duration);
            hosts.iter().try_for_each(|index| host(site, *index).connect())
        };
        match self {
            Self::PowerOff(index) => {
                host(site, *index).power_off()?;
                sleep(duration);
                host(site, *index).power_on()
            }
            Self::Partition(index) => partition(site, &[*index]),
            Self::LoseQuorum(kept) => partition(site, &[(kept + 1) % 3, (kept + 2) % 3]),
            Self::Kill(index, name) => Ok(kill(host(site, *index).pids()?[name], Signal::SIGKILL)?),
            Self::Freeze(index, name) => {
                let pid = host(site, *index).pids()?[name];
                kill(pid, Signal::SIGSTOP)?;
                sleep(duration);
                Ok(kill(pid, Signal::SIGCONT)?)
            }
            Self::DeletePod(n) => site.eventually(&format!("delete pod journal-{n} --wait=false")).map(drop),
        }
    }
}

/// Waits until everything works, and checks that each replica has the entries of all earlier rounds.
fn converge(site: &Site, round: usize) -> anyhow::Result<()> {
    site.servers.iter().try_for_each(|server| server.wait_until_healthy(3).map(drop))?;
    site.worker.wait_until_healthy(0)?;
    site.eventually("rollout status deployment/web --timeout=5s")?;
    site.check_services()?;
    for replica in 0..HOSTS {
        site.eventually(&format!("exec journal-{replica} -- /echo write /data/{round:05} entry"))?;
        let entries = site.eventually(&format!("exec journal-{replica} -- /echo ls /data"))?;
        ensure!(entries.lines().count() == round + 1, "journal-{replica} lost an entry: {entries}");
    }
    let addresses = site.eventually("get pods -l app=journal -o jsonpath={.items[*].status.podIP}")?;
    let from = round % HOSTS;
    addresses
        .split(' ')
        .try_for_each(|to| site.eventually(&format!("exec journal-{from} -- /echo get {to}:8080")).map(drop))?;
    poll::until("the old Pods to be gone", LONG_TIMEOUT, || {
        let pods = site.kubectl("get pods -l app=web -o name")?.ok()?;
        ensure!(pods.lines().count() == 2, "{pods}");
        Ok(())
    })
}

/// The measurements of each round, by what is measured and the growth that counts as noise.
#[derive(Default)]
struct Usage(BTreeMap<(String, u64), Vec<u64>>);

impl Usage {
    fn sample(&mut self, host: &Host) -> anyhow::Result<()> {
        let mut add = |name: String, noise, value| self.0.entry((name, noise)).or_default().push(value);
        for (name, pid) in host.pids()? {
            let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
            let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"));
            add(format!("{name}: memory in KiB"), 4096, memory.context("RssAnon")?.trim().parse()?);
            add(format!("{name}: descriptors"), 4, fs::read_dir(format!("/proc/{pid}/fd"))?.count().try_into()?);
        }
        // Logs grow until they are rotated.
        for name in ["data/store-1", "data/recorder", "nodes"] {
            let size = sh(&format!("du -skx {}/{name} || true", host.state_dir().display()))?;
            add(format!("{name}: disk in KiB"), 4096, size.split_whitespace().next().context("du")?.parse()?);
        }
        Ok(())
    }

    /// Compares the last quarter's median with the highest value of the first half.
    fn check(&self) -> anyhow::Result<()> {
        let mut growing = Vec::new();
        for ((name, noise), values) in &self.0 {
            let quarters = Vec::from_iter(values.chunks(values.len().div_ceil(4)).map(|quarter| {
                let mut sorted = quarter.to_vec();
                sorted.sort_unstable();
                sorted[sorted.len() / 2]
            }));
            eprintln!("{name:<36} medians by quarter: {quarters:?}");
            let earlier = values[..values.len().div_ceil(2)].iter().max().context("no round")?;
            growing.extend(quarters.last().filter(|last| **last > earlier + earlier / 10 + noise).map(|_| name));
        }
        ensure!(growing.is_empty(), "still growing: {growing:?}");
        Ok(())
    }
}

#[test]
#[ignore = "runs for an hour"]
fn the_cluster_converges_after_each_random_fault_and_stays_the_same_size() -> anyhow::Result<()> {
    let setting = |name: &str, default| std::env::var(name).map_or(Ok(default), |text| text.parse::<u64>());
    let (seed, minutes) = (setting("TRIREME_SOAK_SEED", 1)?, setting("TRIREME_SOAK_MINUTES", 60)?);
    let (mut random, mut usage) = (StdRng::seed_from_u64(seed), Usage::default());
    let mut site = Site::new(&["a", "b", "c"], SPEC)?;
    site.apply(JOURNAL)?;
    // Nothing would replace it after an eviction.
    site.eventually("delete pod first")?;
    converge(&site, 0)?;
    let (started, witnessed) = (Instant::now(), site.servers[WITNESS].pids()?);
    for round in (1..).take_while(|_| started.elapsed().as_secs() < minutes * 60) {
        let (writer, fault) = (Writer::start(&site.kubeconfig())?, Fault::choose(&mut site, &mut random)?);
        // Some outlast the 40 s after which a node is NotReady.
        let duration = Duration::from_secs(random.random_range(1..60));
        site.eventually(&format!("set env deployment/web ROUND={round}"))?;
        fault.inject(&mut site, duration)?;
        let healed = Instant::now();
        converge(&site, round).with_context(|| format!("seed {seed}, round {round}: {fault:?} for {duration:?}"))?;
        eprintln!("{round}: {fault:?} for {duration:?}; converged after {:.0?}", healed.elapsed());
        writer.wait_for_writes()?;
        site.verify(writer)?;
        site.eventually(&format!("delete --raw /api/v1/namespaces/default/configmaps?labelSelector={WRITER_LABEL}"))?;
        assert_eq!(site.servers[WITNESS].pids()?, witnessed, "a process of the witness exited in round {round}");
        usage.sample(&site.servers[WITNESS])?;
    }
    usage.check()
}
