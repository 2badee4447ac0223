//! The `trireme-local-path` binary.

fn main() -> std::process::ExitCode {
    trireme_local_path::main()
}
