//! The `trireme-network` binary.

fn main() -> std::process::ExitCode {
    trireme_network::main()
}
