//! The systemd driver: each cgroup is a transient slice, managed through `busctl`.
//!
//! systemd resets a cgroup's files to the unit's properties whenever it reloads, so each limit is set both as a
//! property and in the file.

use super::{Hierarchy, Limits, v2};
use crate::error::{Error, Result};
use crate::model::resources::CPU_PERIOD;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const MANAGER: [&str; 3] =
    ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];
/// How long systemd may take to run the job that starts a slice.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The name, D-Bus signature and value of a unit's property.
type Property = (&'static str, &'static str, String);

/// A hierarchy whose cgroups systemd creates. Paths are those of slices, such as `/a.slice/a-b.slice`.
pub(super) struct Slices {
    files: Box<dyn Hierarchy>,
    unified: bool,
}

impl Slices {
    pub(super) fn new(files: Box<dyn Hierarchy>, unified: bool) -> Result<Self> {
        if !Path::new("/run/systemd/system").is_dir() {
            return Err(Error::Config("the cgroup driver is systemd, but systemd is not running; use cgroupfs".into()));
        }
        Ok(Self { files, unified })
    }

    fn start(&self, path: &Path, properties: &[Property]) -> Result<()> {
        let unit = unit(path);
        // Without default dependencies, a shutdown does not stop the slice before the kubelet and the runtime.
        let all = [properties, &[("DefaultDependencies", "b", "false".to_owned())]].concat();
        let created = call("StartTransientUnit", "ssa(sv)a(sa(sv))", &[unit, "replace"], Some(&all), &["0"]);
        if let Err(error) = created {
            // It fails if the unit is loaded, for example because a container's scope still refers to it.
            call("StartUnit", "ss", &[unit, "replace"], None, &[]).map_err(|_| error)?;
            set_properties(unit, properties)?;
        }
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.files.exists(path) {
            if Instant::now() > deadline {
                return Err(Error::Pod(format!("systemd did not start {unit} within {START_TIMEOUT:?}")));
            }
            std::thread::sleep(START_POLL_INTERVAL);
        }
        Ok(())
    }
}

impl Hierarchy for Slices {
    fn create(&self, path: &Path) -> Result<()> {
        if self.exists(path) { Ok(()) } else { self.start(path, &accounting_properties()) }
    }

    fn apply(&self, path: &Path, limits: &Limits) -> Result<()> {
        set_properties(unit(path), &properties(limits, self.unified))?;
        // systemd applies properties asynchronously and rounds the quota; the files take effect at once and exactly.
        self.files.apply(path, limits)
    }

    fn kill(&self, path: &Path) {
        self.files.kill(path);
    }

    fn remove(&self, path: &Path) -> Result<()> {
        if self.exists(path)
            && let Err(error) = call("StopUnit", "ss", &[unit(path), "replace"], None, &[])
        {
            tracing::info!(%error, "failed to stop a slice");
        }
        // On cgroup v1, the runtime also creates it for the controllers that systemd does not manage.
        self.files.remove(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.files.exists(path)
    }

    fn children(&self, path: &Path) -> Vec<String> {
        self.files.children(path)
    }
}

fn unit(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or("-.slice")
}

/// These make systemd enable the controllers that usage is read from.
fn accounting_properties() -> [Property; 3] {
    ["MemoryAccounting", "CPUAccounting", "TasksAccounting"].map(|name| (name, "b", "true".to_owned()))
}

fn properties(limits: &Limits, unified: bool) -> Vec<Property> {
    /// systemd stores a quota in whole percent of a CPU.
    const PERCENT: u64 = 10_000;
    let Limits { shares, quota, memory, pids } = *limits;
    let weight = if unified { ("CPUWeight", shares.map(v2::weight)) } else { ("CPUShares", shares) };
    let per_second = quota.map(|quota| (quota * 1_000_000 / CPU_PERIOD).unsigned_abs().next_multiple_of(PERCENT));
    let numbers = [
        (weight.0, weight.1.map(i64::unsigned_abs)),
        ("CPUQuotaPerSecUSec", per_second),
        (if unified { "MemoryMax" } else { "MemoryLimit" }, memory.map(i64::unsigned_abs)),
        ("TasksMax", pids.map(i64::unsigned_abs)),
    ];
    numbers.into_iter().filter_map(|(name, value)| Some((name, "t", value?.to_string()))).collect()
}

fn set_properties(unit: &str, properties: &[Property]) -> Result<()> {
    let until_reboot = "true";
    call("SetUnitProperties", "sba(sv)", &[unit, until_reboot], Some(properties), &[])
}

/// Calls a method of systemd's manager, with `before` and `after` as the arguments around the list of properties.
fn call(method: &str, signature: &str, before: &[&str], properties: Option<&[Property]>, after: &[&str]) -> Result<()> {
    let mut command = Command::new("busctl");
    command.args(["call", "--"]).args(MANAGER).args([method, signature]).args(before);
    if let Some(properties) = properties {
        command.arg(properties.len().to_string());
        command.args(properties.iter().flat_map(|(name, signature, value)| [*name, *signature, value.as_str()]));
    }
    let output =
        command.args(after).stdin(Stdio::null()).output().map_err(|error| Error::io("run", "busctl", error))?;
    if output.status.success() {
        return Ok(());
    }
    let (unit, reason) = (before.first().unwrap_or(&""), String::from_utf8_lossy(&output.stderr));
    Err(Error::Pod(format!("systemd {method} {unit}: {}", reason.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_become_the_properties_of_each_cgroup_version() {
        let limits = Limits { shares: Some(1024), quota: Some(25_500), memory: Some(4096), pids: None };
        let render = |unified| -> Vec<String> {
            properties(&limits, unified).into_iter().map(|(name, _, value)| format!("{name}={value}")).collect()
        };
        assert_eq!(render(true), ["CPUWeight=39", "CPUQuotaPerSecUSec=260000", "MemoryMax=4096"]);
        assert_eq!(render(false), ["CPUShares=1024", "CPUQuotaPerSecUSec=260000", "MemoryLimit=4096"]);
    }
}
