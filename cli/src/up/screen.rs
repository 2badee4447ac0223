//! The output of `up`: progress on standard error, the summary on standard output.

use std::{
    future::Future,
    io::{self, Write as _},
    pin::pin,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};
use trireme_cluster::{Process, ReadinessCheck};
use trireme_machine::{binaries, state::StateDir};

use super::options::state_dir_flag;
use crate::{shell, status, terminal};

/// How often a slow step is reported when there is no terminal for the spinner.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The progress display.
pub(crate) struct Screen {
    bar: ProgressBar,
    /// Whether standard output belongs to another command.
    is_internal: bool,
    is_silent: bool,
}

impl Screen {
    pub(crate) fn new(is_internal: bool) -> Self {
        let bar = ProgressBar::new_spinner();
        if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} ({elapsed})") {
            bar.set_style(style);
        }
        bar.enable_steady_tick(Duration::from_millis(100));
        Self { bar, is_internal, is_silent: false }
    }

    /// Prints only warnings.
    pub(crate) fn silent() -> Self {
        Self { bar: ProgressBar::hidden(), is_internal: true, is_silent: true }
    }

    /// Prints a line of progress.
    pub(crate) fn progress(&self, line: &str) {
        if self.is_silent && !line.starts_with("warning") {
            return;
        }
        // A closed standard error must not interrupt the start.
        let _ignored = self.bar.suspend(|| writeln!(io::stderr(), "{}", terminal::sanitize(line)));
    }

    /// Reports the result of a step and passes it on.
    pub(crate) fn step<T>(&self, name: &str, result: anyhow::Result<T>) -> anyhow::Result<T> {
        self.bar.set_message("");
        self.progress(&format!("  {:<8}{name}", if result.is_ok() { "ready" } else { "failed" }));
        result
    }

    /// Prints a notice on standard output.
    pub(crate) fn notice(&self, line: &str) -> anyhow::Result<()> {
        if self.is_internal {
            self.progress(line);
            return Ok(());
        }
        self.bar.suspend(|| terminal::line(line))
    }

    /// Shows a step while it runs, then its result.
    pub(crate) async fn step_async<T>(
        &self,
        name: &str,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        self.bar.set_message(terminal::sanitize(name));
        let (mut work, started) = (pin!(work), Instant::now());
        loop {
            if let Ok(result) = tokio::time::timeout(REPORT_INTERVAL, &mut work).await {
                return self.step(name, result);
            }
            if self.bar.is_hidden() {
                self.progress(&format!("  waiting {name} ({} s)", started.elapsed().as_secs()));
            }
        }
    }

    /// Prints the processes and the commands to try next.
    pub(crate) fn summary(
        &self,
        state: &StateDir,
        processes: &[Process],
        server: &str,
        network_summary: &str,
        elapsed: Duration,
    ) -> anyhow::Result<()> {
        self.bar.finish_and_clear();
        if self.is_internal {
            return Ok(());
        }
        let mut lines = vec![format!("\n{:<16} {:>8}  ENDPOINT", "PROCESS", "PID")];
        for process in processes {
            let pid = state.processes().pid(&process.name).map_or_else(|| "-".to_owned(), |pid| pid.to_string());
            let endpoint = status::browser_url(state, &process.name).unwrap_or_else(|| process.ready.to_string());
            lines.push(format!("{:<16} {pid:>8}  {endpoint}", process.name));
        }
        lines.push(format!(
            "\nReady in {:.1} s. Logs are in {}.",
            elapsed.as_secs_f64(),
            state.processes().log_dir().display()
        ));
        if state.processes().pid("apiserver").is_some() {
            lines.push(format!("The API server is at {server}."));
        }
        lines.extend((!network_summary.is_empty()).then(|| network_summary.to_owned()));
        let binary = std::env::current_exe().context("failed to locate the trireme binary")?;
        let on_path = binaries::find("trireme").and_then(|found| found.canonicalize().ok()).as_ref() == Some(&binary);
        let trireme = if on_path { "trireme".to_owned() } else { shell::quoted(&binary) };
        let flag = state_dir_flag(state);
        lines.extend([
            "\nNext steps:".to_owned(),
            format!("  export KUBECONFIG={}", shell::quoted(&state.kubeconfig())),
            "  kubectl get nodes,pods -A".to_owned(),
            format!("  {trireme} console{flag}"),
            format!("  {trireme} why KIND/NAME"),
            format!("  {trireme} status{flag}"),
            format!("  {trireme} down{flag}"),
        ]);
        if let Some(ReadinessCheck::Socket(path)) =
            processes.iter().find(|p| p.name == "containerd-1").map(|p| &p.ready)
        {
            lines.push("\nTo inspect node-1's containers:".to_owned());
            lines.push(format!("  export CONTAINERD_ADDRESS={}\n  ctr -n k8s.io tasks ls", shell::quoted(path)));
        }
        terminal::line(terminal::sanitize(&lines.join("\n")))
    }
}
