//! Keeps the suites from starving the Compose tests' containers.

use std::{fs, path::Path};

/// Moves this process out of the root of cgroup v1's CPU hierarchy, if it is there and has the permission. In the root,
/// each thread of each test would get as much CPU time as all of Docker's containers together.
pub(super) fn leave_root() {
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    if cgroups.lines().any(|line| line.ends_with(":cpu:/") || line.ends_with(":cpu,cpuacct:/")) {
        let own = Path::new("/sys/fs/cgroup/cpu/trireme-tests");
        let _not_permitted = fs::create_dir_all(own).and_then(|()| fs::write(own.join("cgroup.procs"), "0"));
    }
}
