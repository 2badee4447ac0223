//! The `trireme-metrics-server` binary.

fn main() -> std::process::ExitCode {
    trireme_metrics_server::main()
}
