//! What `--version`, `up` and `status` report about the binary and the console.

use std::{fs, os::unix::process::CommandExt as _, process::Command};

use serde_json::{Value, json};
use trireme_testkit::{Cluster, Options, poll, trireme_binary};

fn stdout(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output()?;
    anyhow::ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn the_version_and_the_consoles_address_are_reported() -> anyhow::Result<()> {
    let binary = trireme_binary()?;
    let cluster = Cluster::new(Options::default())?;
    let run = |binary: &std::path::Path, line: &str| {
        stdout(Command::new(binary).args(line.split(' ')).arg("--state-dir").arg(cluster.state()))
    };
    let summary = run(&binary, "up --no-examples --only store,apiserver,console")?;
    // On a busy machine a process can miss one probe, and `status` then fails.
    let status = |binary: &std::path::Path, line: &str| poll::until(line, poll::TIMEOUT, || run(binary, line));
    let text = status(&binary, "status")?;
    let report: Value = serde_json::from_str(&status(&binary, "status -o json")?)?;

    assert_eq!(report["version"]["number"], env!("CARGO_PKG_VERSION"));
    let commit = report["version"]["commit"].as_str().unwrap_or("unknown commit");
    let version = format!("{} ({commit})\n", env!("CARGO_PKG_VERSION"));
    assert!(text.contains(&version), "{text}");
    for name in ["trireme", "trireme-agent", "trireme-kubelet", "trireme-scheduler"] {
        assert_eq!(stdout(Command::new(&binary).arg0(name).arg("--version"))?, format!("{name} {version}"));
    }

    let note = String::from_utf8(Command::new(&binary).arg("--version").output()?.stderr)?;
    let is_unoptimized = binary.ends_with("debug/trireme") && std::env::var_os("CARGO_PROFILE_DEV_OPT_LEVEL").is_none();
    assert_eq!(note.contains("not optimized"), is_unoptimized, "{note}");
    assert_eq!(cluster.start_only("store")?.contains("not optimized"), is_unoptimized);

    let console = report["processes"].as_array().unwrap().iter().find(|process| process["name"] == "console");
    let url = console.unwrap()["url"].as_str().unwrap();
    assert!(stdout(Command::new("curl").args(["-fsS", "--noproxy", "*", "-m", "30", url]))?.contains("<html"));
    for table in [summary, text] {
        assert!(table.lines().any(|line| line.starts_with("console ") && line.ends_with(url)), "{table}");
    }

    assert_eq!(report["warnings"], json!([]));
    let copy = cluster.state().with_file_name("trireme");
    fs::copy(&binary, &copy)?;
    assert!(status(&copy, "status")?.contains("the agent runs another binary"));
    Ok(())
}
