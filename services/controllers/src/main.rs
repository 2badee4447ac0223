//! The `trireme-controllers` binary.

fn main() -> std::process::ExitCode {
    trireme_controllers::main()
}
