//! Reads the resource usage of the node, Pods and containers from their cgroups.
//!
//! The files are the same whichever runtime made the cgroups, and older runtimes report only a part of them over CRI.

use super::disk_io::{self, Disks};
use super::limit::{self, UNLIMITED};
use super::{Driver, files};
use k8s_openapi::jiff::Timestamp;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// One reading of a cgroup.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Usage {
    /// The cgroup's path, which is the value of cAdvisor's `id` label.
    pub(crate) id: String,
    pub(crate) time: Timestamp,
    pub(crate) cpu: Option<Cpu>,
    pub(crate) memory: Option<Memory>,
    pub(crate) threads: Option<u64>,
    pub(crate) disks: Disks,
}

/// Times are cumulative, in nanoseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Cpu {
    pub(crate) total: u64,
    pub(crate) user: Option<u64>,
    pub(crate) system: Option<u64>,
    /// Set if the cgroup has a CPU limit.
    pub(crate) quota: Option<Quota>,
    /// The recent CPU usage rate, computed from two readings.
    pub(crate) nano_cores: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Quota {
    pub(crate) quota_micros: u64,
    pub(crate) period_micros: u64,
    pub(crate) periods: u64,
    pub(crate) throttled_periods: u64,
    pub(crate) throttled_nanos: u64,
}

/// Sizes are in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Memory {
    /// Usage less the inactive page cache, which the kernel can reclaim.
    pub(crate) working_set: u64,
    pub(crate) usage: Option<u64>,
    pub(crate) rss: Option<u64>,
    pub(crate) cache: Option<u64>,
    pub(crate) limit: Option<u64>,
    pub(crate) swap: Option<u64>,
    pub(crate) swap_limit: Option<u64>,
    pub(crate) page_faults: Option<u64>,
    pub(crate) major_page_faults: Option<u64>,
    pub(crate) oom_kills: Option<u64>,
}

/// Finds and reads cgroups. All methods block.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    pub(super) mount: PathBuf,
    pub(super) unified: bool,
    pub(super) driver: Driver,
    /// The parent of all Pods, as a cgroupfs path.
    pub(super) pods: PathBuf,
}

impl Reader {
    /// The root of the visible hierarchy: the machine, or the container that the node runs in.
    ///
    /// If a cgroup above the Pods limits memory, that limit is the node's capacity, so its usage is the node's usage.
    pub(crate) fn node(&self) -> Option<Usage> {
        let mut usage = self.read(Path::new("/"))?;
        let file = if self.unified { "memory.max" } else { "memory.limit_in_bytes" };
        if let Some((cgroup, _)) = self.inherited_limit("memory", file) {
            usage.memory = self.read(&cgroup)?.memory;
        }
        Some(usage)
    }

    /// The node's task count and limit, if its cgroups report them. A machine's root cgroup has neither.
    pub(crate) fn node_pids(&self) -> (Option<u64>, Option<u64>) {
        let (cgroup, limit) = self.inherited_limit("pids", "pids.max").unzip();
        (self.read_number("pids", cgroup.as_deref().unwrap_or(Path::new("/")), "pids.current"), limit)
    }

    fn inherited_limit(&self, controller: &str, file: &str) -> Option<(PathBuf, u64)> {
        limit::lowest_limit(&self.dir(controller, Path::new("/")), &self.driver.actual_path(self.pods.parent()?), file)
    }

    pub(super) fn accounts_for_swap(&self) -> bool {
        let file = if self.unified { "memory.swap.max" } else { "memory.memsw.limit_in_bytes" };
        self.dir("memory", &self.driver.actual_path(&self.pods)).join(file).exists()
    }

    /// All Pods together.
    pub(crate) fn all_pods(&self) -> Option<Usage> {
        self.read(&self.driver.actual_path(&self.pods))
    }

    /// The cgroup of a Pod, in whichever QoS class it is.
    pub(crate) fn find_pod(&self, uid: &str) -> Option<PathBuf> {
        let classes = [self.pods.clone(), self.pods.join("burstable"), self.pods.join("besteffort")];
        let mut candidates = classes.iter().map(|class| self.driver.actual_path(&class.join(format!("pod{uid}"))));
        candidates.find(|path| self.dir("memory", path).is_dir())
    }

    /// The cgroup of a container or sandbox. Each runtime and driver decorates the ID differently.
    pub(crate) fn find_container(&self, pod: &Path, id: &str) -> Option<PathBuf> {
        let names = files::child_names(&self.dir("memory", pod));
        names.into_iter().find(|name| name.contains(id) && !name.contains("conmon")).map(|name| pod.join(name))
    }

    /// A process in the cgroup.
    pub(crate) fn any_pid(&self, path: &Path) -> Option<u32> {
        self.read_text("memory", path, "cgroup.procs").lines().find_map(|pid| pid.parse().ok().filter(|pid| *pid > 0))
    }

    /// Returns `None` if the cgroup no longer exists.
    pub(crate) fn read(&self, path: &Path) -> Option<Usage> {
        let (cpu, memory) = match self.unified {
            true => (self.cpu_v2(path), self.memory_v2(path)),
            false => (self.cpu_v1(path), self.memory_v1(path)),
        };
        (cpu.is_some() || memory.is_some()).then(|| Usage {
            id: path.to_string_lossy().into_owned(),
            time: Timestamp::now(),
            cpu,
            memory,
            threads: self.read_number("pids", path, "pids.current"),
            disks: self.disks(path),
        })
    }

    fn disks(&self, path: &Path) -> Disks {
        let read = |file| self.read_text("blkio", path, file);
        if self.unified {
            return disk_io::parse_v2(&read("io.stat"));
        }
        disk_io::parse_v1(
            &read("blkio.throttle.io_serviced_recursive"),
            &read("blkio.throttle.io_service_bytes_recursive"),
        )
    }

    fn cpu_v1(&self, path: &Path) -> Option<Cpu> {
        const NANOS_PER_TICK: u64 = 10_000_000;
        let ticks = self.read_table("cpuacct", path, "cpuacct.stat");
        let quota = self.read_number("cpu", path, "cpu.cfs_quota_us").and_then(|quota_micros| {
            let stat = self.read_table("cpu", path, "cpu.stat");
            Some(Quota {
                quota_micros,
                period_micros: self.read_number("cpu", path, "cpu.cfs_period_us")?,
                periods: stat.get("nr_periods")?,
                throttled_periods: stat.get("nr_throttled")?,
                throttled_nanos: stat.get("throttled_time")?,
            })
        });
        Some(Cpu {
            total: self.read_number("cpuacct", path, "cpuacct.usage")?,
            user: ticks.get("user").map(|ticks| ticks * NANOS_PER_TICK),
            system: ticks.get("system").map(|ticks| ticks * NANOS_PER_TICK),
            quota,
            nano_cores: None,
        })
    }

    fn cpu_v2(&self, path: &Path) -> Option<Cpu> {
        let stat = self.read_table("cpu", path, "cpu.stat");
        let nanos = |key| stat.get(key).map(|micros| micros * 1000);
        let quota = self.read_text("cpu", path, "cpu.max").split_once(' ').and_then(|(quota, period)| {
            Some(Quota {
                quota_micros: quota.parse().ok()?,
                period_micros: period.parse().ok()?,
                periods: stat.get("nr_periods")?,
                throttled_periods: stat.get("nr_throttled")?,
                throttled_nanos: nanos("throttled_usec")?,
            })
        });
        let total = nanos("usage_usec")?;
        Some(Cpu { total, user: nanos("user_usec"), system: nanos("system_usec"), quota, nano_cores: None })
    }

    fn memory_v1(&self, path: &Path) -> Option<Memory> {
        let number = |file| self.read_number("memory", path, file);
        let limit = |file| number(file).filter(|limit| *limit < UNLIMITED);
        let stat = self.read_table("memory", path, "memory.stat");
        let usage = number("memory.usage_in_bytes")?;
        let limits = limit("memory.memsw.limit_in_bytes").zip(limit("memory.limit_in_bytes"));
        Some(Memory {
            working_set: usage.saturating_sub(stat.get("total_inactive_file").unwrap_or_default()),
            usage: Some(usage),
            rss: stat.get("total_rss"),
            cache: stat.get("total_cache"),
            limit: limit("memory.limit_in_bytes"),
            swap: stat.get("total_swap"),
            swap_limit: limits.map(|(with_swap, memory)| with_swap.saturating_sub(memory)),
            page_faults: stat.get("total_pgfault"),
            major_page_faults: stat.get("total_pgmajfault"),
            oom_kills: self.read_table("memory", path, "memory.oom_control").get("oom_kill"),
        })
    }

    fn memory_v2(&self, path: &Path) -> Option<Memory> {
        let number = |file| self.read_number("memory", path, file);
        let stat = self.read_table("memory", path, "memory.stat");
        // A machine's root cgroup has no `memory.current`.
        let usage = number("memory.current").or_else(|| Some(stat.get("anon")? + stat.get("file")?))?;
        Some(Memory {
            working_set: usage.saturating_sub(stat.get("inactive_file").unwrap_or_default()),
            usage: Some(usage),
            rss: stat.get("anon"),
            cache: stat.get("file"),
            limit: number("memory.max"),
            swap: number("memory.swap.current"),
            swap_limit: number("memory.swap.max"),
            page_faults: stat.get("pgfault"),
            major_page_faults: stat.get("pgmajfault"),
            oom_kills: self.read_table("memory", path, "memory.events").get("oom_kill"),
        })
    }

    /// In cgroup v1, controllers that share a mount (`cpu,cpuacct`) have links under their own names.
    fn dir(&self, controller: &str, path: &Path) -> PathBuf {
        let tree = if self.unified { self.mount.clone() } else { self.mount.join(controller) };
        tree.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn read_text(&self, controller: &str, path: &Path, file: &str) -> String {
        files::read(&self.dir(controller, path).join(file))
    }

    /// `None` for a missing file, and for `max` and `-1`, which mean "unlimited".
    fn read_number(&self, controller: &str, path: &Path, file: &str) -> Option<u64> {
        self.read_text(controller, path, file).parse().ok()
    }

    fn read_table(&self, controller: &str, path: &Path, file: &str) -> Table {
        let text = self.read_text(controller, path, file);
        let pairs = text.lines().filter_map(|line| line.split_once(' '));
        Table(pairs.filter_map(|(key, value)| Some((key.to_owned(), value.parse().ok()?))).collect())
    }
}

/// A file of `key value` lines.
struct Table(HashMap<String, u64>);

impl Table {
    fn get(&self, key: &str) -> Option<u64> {
        self.0.get(key).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(unified: bool, driver: Driver, files: &[(&str, &str)]) -> (tempfile::TempDir, Reader) {
        let dir = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let reader = Reader { mount: dir.path().to_owned(), unified, driver, pods: "/kubepods".into() };
        (dir, reader)
    }

    #[test]
    fn a_v1_container_is_found_and_read() {
        let (_dir, reader) = tree(
            false,
            Driver::Cgroupfs,
            &[
                ("cpuacct/kubepods/burstable/podu/abc/cpuacct.usage", "5000000000\n"),
                ("cpu/kubepods/burstable/podu/abc/cpu.cfs_quota_us", "-1\n"),
                ("memory/kubepods/burstable/podu/abc/memory.usage_in_bytes", "1000\n"),
                ("memory/kubepods/burstable/podu/abc/memory.limit_in_bytes", "9223372036854771712\n"),
                ("memory/kubepods/burstable/podu/abc/memory.stat", "inactive_file 1\ntotal_inactive_file 300\n"),
            ],
        );
        let usage = reader.read(&reader.find_container(&reader.find_pod("u").unwrap(), "abc").unwrap()).unwrap();
        let (cpu, memory) = (usage.cpu.unwrap(), usage.memory.unwrap());
        assert_eq!((cpu.total, cpu.quota, memory.working_set, memory.limit), (5_000_000_000, None, 700, None));
        assert_eq!(reader.find_pod("other"), None);
    }

    #[test]
    fn a_v2_container_under_systemd_is_found_and_read() {
        let scope =
            "kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-poda_b.slice/cri-containerd-abc.scope";
        let (_dir, reader) = tree(
            true,
            Driver::Systemd,
            &[
                (&format!("{scope}/cpu.stat"), "usage_usec 7\nnr_periods 4\nnr_throttled 2\nthrottled_usec 9\n"),
                (&format!("{scope}/cpu.max"), "50000 100000\n"),
                (&format!("{scope}/memory.current"), "1000\n"),
                (&format!("{scope}/memory.max"), "4096\n"),
                (&format!("{scope}/memory.stat"), "anon 600\nfile 350\ninactive_file 1200\n"),
            ],
        );
        let usage = reader.read(&reader.find_container(&reader.find_pod("a-b").unwrap(), "abc").unwrap()).unwrap();
        let (cpu, memory) = (usage.cpu.unwrap(), usage.memory.unwrap());
        let quota = Quota {
            quota_micros: 50_000,
            period_micros: 100_000,
            periods: 4,
            throttled_periods: 2,
            throttled_nanos: 9000,
        };
        assert_eq!((cpu.total, cpu.quota), (7000, Some(quota)));
        assert_eq!((memory.working_set, memory.rss, memory.limit), (0, Some(600), Some(4096)));
    }

    #[test]
    fn a_node_is_measured_in_the_cgroup_that_limits_it() {
        let root = [("memory.current", "900\n"), ("pids.current", "80\n"), ("pids.max", "max\n")];
        let limited = [
            ("node/memory.current", "300\n"),
            ("node/memory.max", "400\n"),
            ("node/pids.current", "7\n"),
            ("node/pids.max", "10\n"),
        ];
        let (_dir, mut reader) = tree(true, Driver::Cgroupfs, &[&root[..], &limited[..]].concat());
        let measure = |reader: &Reader| (reader.node().unwrap().memory.unwrap().working_set, reader.node_pids());
        assert_eq!(measure(&reader), (900, (Some(80), None)));
        reader.pods = "/node/kubepods".into();
        assert_eq!(measure(&reader), (300, (Some(7), Some(10))));
    }

    #[test]
    fn v2_node_usage_is_read_with_or_without_memory_current() {
        let stat = ("memory.stat", "anon 600\nfile 400\ninactive_file 100\n");
        let working_set =
            |files: &[_]| tree(true, Driver::Cgroupfs, files).1.node().unwrap().memory.unwrap().working_set;
        assert_eq!(working_set(&[stat]), 900);
        assert_eq!(working_set(&[stat, ("memory.current", "1100\n")]), 1000);
    }
}
