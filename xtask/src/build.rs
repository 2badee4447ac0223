//! Builds the services.

use std::{env, path::PathBuf, process::Command, sync::OnceLock, thread};

use anyhow::{Context as _, anyhow};

use crate::{
    paths,
    run::{OPT_LEVEL_VAR, cargo, command, output, run},
};

/// The build profile.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Quick to build.
    Dev,
    /// Quick to run.
    Release,
    /// The release profile with link-time optimization, for the archive.
    Dist,
    /// The archive's profile, with profile-guided optimization from [`pgo_profile`].
    Pgo,
}

impl Profile {
    /// Cargo's output directory for this profile.
    pub(crate) fn directory(self) -> PathBuf {
        paths::target().join(match self {
            Self::Dev => "debug",
            Self::Release => "release",
            Self::Dist | Self::Pgo => "dist",
        })
    }

    /// Whether only `trireme` is built. Link-time optimization takes too long to repeat for every service.
    pub(crate) fn has_one_binary(self) -> bool {
        matches!(self, Self::Dist | Self::Pgo)
    }
}

/// The file that `cargo xtask pgo` writes.
pub(crate) fn pgo_profile() -> PathBuf {
    paths::target().join("pgo/trireme.profdata")
}

/// Passes [`tested_binaries`] on to a re-executed xtask.
pub(crate) const TESTED_BINARIES_VAR: &str = "TRIREME_XTASK_BINARIES";

static SELECTED_BINARIES: OnceLock<PathBuf> = OnceLock::new();

/// The directory of the binaries under test: the debug build, unless `verify` selected others.
pub(crate) fn tested_binaries() -> PathBuf {
    let selected = SELECTED_BINARIES.get().cloned().or_else(|| env::var_os(TESTED_BINARIES_VAR).map(PathBuf::from));
    selected.unwrap_or_else(|| Profile::Dev.directory())
}

/// Makes all later tests use the binaries in this directory.
pub(crate) fn select_tested_binaries(directory: PathBuf) -> anyhow::Result<()> {
    SELECTED_BINARIES.set(directory).map_err(|_| anyhow!("the binaries under test are already selected"))
}

/// Builds all targets that the tests run, including the tests themselves.
pub(crate) fn all_targets() -> anyhow::Result<()> {
    tests(Tests::All).map(drop)
}

/// Which tests to compile.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tests {
    /// Not the load tests, nor those of whole clusters. They are behind their packages' default features.
    Core,
    All,
}

/// Builds the binaries and the tests. Returns cargo's JSON messages.
pub(crate) fn tests(tests: Tests) -> anyhow::Result<String> {
    let mut cargo = workspace_build(Profile::Dev)?;
    cargo.args(["--bins", "--tests", "--message-format=json-render-diagnostics"]);
    if tests == Tests::Core {
        cargo.arg("--no-default-features");
    }
    output(&mut cargo)
}

/// Builds every service and the `trireme` command.
pub(crate) fn services(profile: Profile) -> anyhow::Result<()> {
    if profile.has_one_binary() { trireme(profile) } else { run(workspace_build(profile)?.arg("--bins")) }
}

/// Builds only the `trireme` binary, which contains every service.
pub(crate) fn trireme(profile: Profile) -> anyhow::Result<()> {
    run(workspace_build(profile)?.arg("--bin=trireme"))
}

/// Builds `trireme`, and the example that `cargo xtask programs` runs in Pods.
pub(crate) fn programs() -> anyhow::Result<()> {
    run(workspace_build(Profile::Dev)?.args(["--bins", "--features=trireme-tests/programs"]))
}

/// Gives every unoptimized build the features that the tests need, so that no package is compiled twice. Cargo unifies
/// the features of the selected packages, and adds those of their dev-dependencies if an example is selected.
fn workspace_build(profile: Profile) -> anyhow::Result<Command> {
    let mut cargo = cargo_build(profile)?;
    if profile == Profile::Dev {
        cargo.args(["--workspace", "--examples"]);
    }
    Ok(cargo)
}

/// Builds a binary of an earlier commit into the cache, unless it is already cached.
pub(crate) fn from_commit(commit: &str, package: &str, name: &str) -> anyhow::Result<PathBuf> {
    let id = output(command("git").args(["rev-parse", "--verify", &format!("{commit}^{{commit}}")]));
    let id = id.with_context(|| format!("this clone lacks {commit}; if it is shallow, run `git fetch --unshallow`"))?;
    let binary = paths::cache().join("tools").join(format!("{name}-{}", id.trim()));
    if !binary.exists() {
        let checkout = tempfile::tempdir()?;
        let archive = checkout.path().join("source.tar");
        run(command("git").args(["archive", id.trim(), "--output"]).arg(&archive))?;
        run(command("tar").arg("-xf").arg(&archive).current_dir(&checkout))?;
        let mut build = cargo();
        build.env_remove(OPT_LEVEL_VAR);
        build.args(["build", "--quiet", "--locked", "--package", package, "--target-dir=target"]);
        run(build.arg(r#"--config=profile.dev.package."*".opt-level=0"#).current_dir(&checkout))?;
        run(command("install").arg("-D").arg(checkout.path().join("target/debug").join(name)).arg(&binary))?;
    }
    Ok(binary)
}

/// `cargo build` with this profile, and with as many jobs as fit into memory.
pub(crate) fn cargo_build(profile: Profile) -> anyhow::Result<Command> {
    let mut cargo = cargo();
    cargo.args(["build", "--locked"]);
    match profile {
        Profile::Dev => &mut cargo,
        Profile::Release => cargo.arg("--release"),
        Profile::Dist | Profile::Pgo => cargo.arg("--profile=dist").env("TRIREME_REQUIRE_CONSOLE", "1"),
    };
    if profile == Profile::Pgo {
        let recorded = pgo_profile().canonicalize().context("no profile is recorded; run `cargo xtask pgo` first")?;
        set_rustc_flag(&mut cargo, &format!("-Cprofile-use={}", recorded.display()));
    }
    let cpus = thread::available_parallelism().map_or(1, usize::from).to_string();
    let is_optimized = profile != Profile::Dev || cargo.get_envs().any(|(name, _)| name == OPT_LEVEL_VAR);
    let jobs = output(jobs_script().args((!is_optimized).then_some("--dev")).arg(&cpus))?;
    // Otherwise `build.jobs` in the user's configuration applies.
    if jobs.trim() != cpus {
        cargo.env("CARGO_BUILD_JOBS", jobs.trim());
    }
    Ok(cargo)
}

/// The reason why a build cannot finish in this machine's memory, if there is one.
pub(crate) fn lack_of_memory() -> anyhow::Result<Option<String>> {
    let result = jobs_script().arg("1").output().context("cannot run sh")?;
    if result.status.success() {
        return Ok(None);
    }
    Ok(Some(String::from_utf8_lossy(&result.stderr).trim().to_owned()))
}

/// Compiles every package with `RUSTFLAGS` and this flag, which may contain spaces.
pub(crate) fn set_rustc_flag(cargo: &mut Command, flag: &str) {
    let inherited = env::var("RUSTFLAGS").unwrap_or_default();
    let flags = Vec::from_iter(inherited.split_whitespace().chain([flag]));
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
}

/// Prints how many jobs fit into the available memory. It is a script because the Dockerfile runs it too.
fn jobs_script() -> Command {
    let mut script = command("sh");
    script.arg("xtask/src/build-jobs.sh");
    script
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn jobs(arguments: &str, explicit: &str, files: &[(&str, &str)]) -> String {
        try_jobs(arguments, explicit, files).unwrap()
    }

    fn try_jobs(arguments: &str, explicit: &str, files: &[(&str, &str)]) -> anyhow::Result<String> {
        let root = tempfile::tempdir().unwrap();
        for (path, content) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{content}\n")).unwrap();
        }
        let mut script = jobs_script();
        script.args(arguments.split(' ')).arg(root.path()).env("CARGO_BUILD_JOBS", explicit);
        Ok(output(&mut script)?.trim().to_owned())
    }

    fn meminfo(total_mib: u32, available_mib: u32) -> String {
        format!("MemTotal: {} kB\nMemFree: 1 kB\nMemAvailable: {} kB", total_mib * 1024, available_mib * 1024)
    }

    #[test]
    fn jobs_fit_into_the_available_memory() {
        for (cpus, total, available, expected) in [
            ("8", 3900, 3300, "1"),
            ("8", 6000, 5400, "2"),
            ("8", 7900, 7200, "4"),
            ("8", 16_000, 15_000, "8"),
            ("8", 16_000, 4000, "1"),
            ("2", 7900, 7200, "2"),
            ("64", 16_000, 15_000, "13"),
        ] {
            let files = [("proc/meminfo", &*meminfo(total, available))];
            assert_eq!(jobs(cpus, "default", &files), expected, "{cpus} CPUs, {available} MiB");
        }
        assert_eq!(jobs("8", "", &[]), "8", "the memory is unknown");
    }

    #[test]
    fn an_unoptimized_build_gets_more_jobs() {
        for (available, release, dev) in [(3300, "1", "1"), (4000, "1", "2"), (5400, "2", "4"), (6900, "2", "8")] {
            let files = [("proc/meminfo", &*meminfo(7900, available))];
            assert_eq!([jobs("10", "", &files), jobs("--dev 10", "", &files)], [release, dev], "{available} MiB");
        }
    }

    #[test]
    fn the_lowest_cgroup_limit_counts() {
        const GIB_4: &str = "4294967296";
        const V1_UNLIMITED: &str = "9223372036854771712";
        let memory = meminfo(64_000, 60_000);
        for (cgroup, limits, expected) in [
            ("0::/", &[("sys/fs/cgroup/memory.max", GIB_4)][..], "1"),
            ("0::/a/b", &[("sys/fs/cgroup/a/b/memory.max", "max"), ("sys/fs/cgroup/a/memory.max", GIB_4)], "1"),
            ("0::/a", &[("sys/fs/cgroup/a/memory.max", "max")], "8"),
            ("4:memory:/docker/abc\n0::/", &[("sys/fs/cgroup/memory/memory.limit_in_bytes", GIB_4)], "1"),
            ("4:memory:/a", &[("sys/fs/cgroup/memory/a/memory.limit_in_bytes", V1_UNLIMITED)], "8"),
        ] {
            let files = [limits, &[("proc/meminfo", memory.as_str()), ("proc/self/cgroup", cgroup)]].concat();
            assert_eq!(jobs("8", "", &files), expected, "{cgroup}: {limits:?}");
        }
    }

    #[test]
    fn a_machine_that_is_too_small_for_one_job_is_refused() {
        let small = meminfo(1959, 1660);
        assert!(try_jobs("2", "default", &[("proc/meminfo", &small)]).is_err());
        assert_eq!(jobs("2", "1", &[("proc/meminfo", &small)]), "1");
        assert_eq!(jobs("2", "default", &[("proc/meminfo", &format!("{small}\nSwapTotal: 2097152 kB"))]), "1");
        assert_eq!(jobs("2", "default", &[("proc/meminfo", &meminfo(16_000, 1000))]), "1", "it is only busy");
    }

    #[test]
    fn an_explicit_number_of_jobs_wins() {
        assert_eq!(jobs("8", "6", &[("proc/meminfo", &meminfo(3900, 3300))]), "6");
    }

    #[test]
    fn the_archive_and_the_images_require_the_console() {
        let dist = cargo_build(Profile::Dist).unwrap();
        assert!(dist.get_envs().any(|(name, value)| name == "TRIREME_REQUIRE_CONSOLE" && value == Some("1".as_ref())));
        let dockerfile = fs::read_to_string(paths::root().join("Dockerfile")).unwrap();
        assert!(dockerfile.contains("TRIREME_REQUIRE_CONSOLE=1 cargo build"));
    }
}
