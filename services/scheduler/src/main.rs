//! The `trireme-scheduler` binary.

fn main() -> std::process::ExitCode {
    trireme_scheduler::main()
}
