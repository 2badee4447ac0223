//! Divides the CPU evenly between the suites that run at once, and the Compose tests' containers.

use std::{fs, path::Path};

/// Moves the calling thread, and with it the processes that it starts, from the root of cgroup v1's CPU hierarchy into
/// a cgroup for this worker. In the root, each thread of a control plane outweighs all of Docker's containers, and the
/// clients of every other suite. Does nothing outside the root, or without the permission.
pub(super) fn enter(worker: usize) {
    let cgroups = fs::read_to_string("/proc/thread-self/cgroup").unwrap_or_default();
    if cgroups.lines().any(|line| line.ends_with(":cpu:/") || line.ends_with(":cpu,cpuacct:/")) {
        let own = Path::new("/sys/fs/cgroup/cpu").join(format!("trireme-tests-{worker}"));
        let _not_permitted = fs::create_dir_all(&own).and_then(|()| fs::write(own.join("tasks"), "0"));
    }
}
