//! Static checks of the Rust code, the Python code, the GitHub workflows, and shell and Go files.

mod dependencies;
mod shell_and_go;

use crate::{
    paths,
    run::{self, cargo, command, run},
};

/// Draws the chart of docs/reference/performance.md.
const CHART: &str = "load-tests/chart.py";
/// The Python code that ruff and mypy check.
const PYTHON_SOURCES: [&str; 6] =
    ["cli/python", CHART, "tests/golden", "tests/conformance", "tests/diagnosis", "tests/programs"];
/// The Python tests, which only ruff checks.
const PYTHON_TESTS: &str = "tests/test_clusters";

/// rustfmt, unused dependencies, clippy and licenses.
pub(crate) fn rust() -> anyhow::Result<()> {
    // It yields to the suites that run beside it, which have deadlines.
    let mut clippy = command("nice");
    clippy.arg(cargo().get_program());
    clippy.args(["clippy", "--workspace", "--all-targets", "--features=trireme-tests/programs"]);
    run::combine_errors([
        run(cargo().args(["fmt", "--all", "--check"])),
        dependencies::check(),
        run(clippy.args(["--locked", "--", "-D", "warnings"])),
        run(command(paths::tool("cargo-deny")).args(["--locked", "check", "licenses", "bans", "sources"])),
    ])
}

/// ruff and mypy, and whether the chart is current.
pub(crate) fn python() -> anyhow::Result<()> {
    let ruff = |arguments: &[&str]| {
        let mut ruff = run::python("ruff");
        ruff.args(arguments).args(["--no-cache", "--config=.config/ruff.toml"]);
        run(ruff.args(PYTHON_SOURCES).arg(PYTHON_TESTS))
    };
    let mut mypy = run::python("mypy");
    mypy.args(["--strict", "--cache-dir"]).arg(paths::target().join("mypy")).args(PYTHON_SOURCES);
    let chart = run(command(paths::venv().join("bin/python")).args([CHART, "--check"]));
    run::combine_errors([ruff(&["format", "--check"]), ruff(&["check"]), run(&mut mypy), chart])
}

/// actionlint, ShellCheck, gofmt and go vet.
pub(crate) fn workflows() -> anyhow::Result<()> {
    let sources = shell_and_go::Sources::find()?;
    sources.ensure_tools()?;
    // Named explicitly: actionlint finds them by itself only in a Git checkout.
    let files = std::fs::read_dir(paths::root().join(".github/workflows"))?;
    let files = files.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    run::combine_errors([run(command(paths::tool("actionlint")).args(files)), sources.check()])
}
