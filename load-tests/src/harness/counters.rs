//! Counts the work of running processes, with callgrind and perf.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, ensure};

const KERNEL_EVENTS: [&str; 2] = ["raw_syscalls:sys_enter", "context-switches"];

/// Writes a script that runs `binary` under callgrind. The profiles are written beside the script.
pub(crate) fn wrap_in_callgrind(binary: &Path, script: &Path) -> anyhow::Result<()> {
    // The link keeps the service's name, by which the `trireme` binary chooses what to run.
    let directory = script.with_extension("bin");
    fs::create_dir(&directory)?;
    std::os::unix::fs::symlink(binary.canonicalize()?, directory.join(binary.file_name().context("no file name")?))?;

    let flags = r#"--tool=callgrind --fair-sched=yes --compress-strings=no --callgrind-out-file="$0.out""#;
    fs::write(script, format!("#!/bin/sh\nexec valgrind {flags} \"$0.bin/${{0##*/}}\" \"$@\"\n"))?;
    Ok(fs::set_permissions(script, fs::Permissions::from_mode(0o755))?)
}

/// Sends a command to the callgrind of a process: `zero` resets its counts, and `dump` writes the next profile.
pub(crate) fn control_callgrind(pid: i32, command: &str) -> anyhow::Result<()> {
    let output = Command::new("vgdb").args([&format!("--pid={pid}"), command]).output().context("cannot run vgdb")?;
    ensure!(output.status.success(), "vgdb failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// The instructions and the allocations in a profile of callgrind.
pub(crate) fn read_profile(profile: &str) -> anyhow::Result<[u64; 2]> {
    let instructions = profile.lines().find_map(|line| line.strip_prefix("totals: "));
    let mut allocations = 0;
    let mut caller = "";
    for (line, calls) in profile.lines().zip(profile.lines().skip(1)) {
        if let Some(function) = line.strip_prefix("fn=") {
            caller = function;
        }
        if line.strip_prefix("cfn=").is_some_and(|callee| is_allocation(caller, callee)) {
            allocations += calls.split(['=', ' ']).nth(1).context("a call has no count")?.parse::<u64>()?;
        }
    }
    Ok([instructions.context("the profile has no totals")?.parse()?, allocations])
}

/// Whether a call enters mimalloc to allocate. Each of its releases has other entry points, and they call each other.
fn is_allocation(caller: &str, callee: &str) -> bool {
    let is_mimalloc = |function: &str| function.trim_start_matches('_').starts_with("mi_");
    !is_mimalloc(caller) && is_mimalloc(callee) && callee.contains("alloc")
}

/// A `perf stat` that counts until its standard input is closed.
pub(crate) struct KernelCounter(Child);

impl KernelCounter {
    pub(crate) fn start(pid: i32) -> anyhow::Result<Self> {
        let mut perf = Command::new("perf");
        perf.args(["stat", "--field-separator=,", "--event", &KERNEL_EVENTS.join(","), &format!("--pid={pid}")]);
        perf.args(["--", "sh", "-c", "echo counting; exec cat"]);
        perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = perf.spawn().context("cannot run perf")?;
        BufReader::new(child.stdout.as_mut().context("perf has no output")?).read_line(&mut String::new())?;
        Ok(Self(child))
    }

    /// The system calls and the context switches since the start.
    pub(crate) fn finish(self) -> anyhow::Result<[u64; 2]> {
        let report = String::from_utf8(self.0.wait_with_output()?.stderr)?;
        let [calls, switches] = KERNEL_EVENTS.map(|event| {
            let count = report.lines().find(|line| line.contains(event))?.split(',').next()?;
            // The process has not run at all.
            if count == "<not counted>" { Some(0) } else { count.parse().ok() }
        });
        calls.zip(switches).map(Into::into).with_context(|| format!("perf counted nothing: {report}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_of_the_allocator_are_allocations() {
        let profile = "fn=main\ncfn=mi_malloc_aligned\ncalls=7 0\n0 140\ncfn=mi_free\ncalls=9 0\n0 90\n\
                       fn=mi_malloc_aligned\n0 140\nfn=grow\ncfn=mi_realloc_aligned\ncalls=2 0\n0 80\n\ntotals: 1234\n";
        assert_eq!(read_profile(profile).unwrap(), [1234, 9]);
    }

    #[test]
    fn an_allocation_counts_once() {
        let profile = "fn=main\ncfn=__rust_alloc\ncalls=7 0\n0 140\nfn=__rust_alloc\ncfn=mi_wmalloc_small\ncalls=7 0\n0 90\n\
                       fn=mi_wmalloc_small\ncfn=_mi_malloc_generic\ncalls=2 0\n0 80\n\ntotals: 1234\n";
        assert_eq!(read_profile(profile).unwrap(), [1234, 7]);
    }
}
