//! The `trireme-recorder` binary.

fn main() -> std::process::ExitCode {
    trireme_recorder::main()
}
