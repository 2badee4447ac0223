//! The `trireme-proxy` binary.

fn main() -> std::process::ExitCode {
    trireme_proxy::main()
}
