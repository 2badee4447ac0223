//! The `trireme-store` binary.

fn main() -> std::process::ExitCode {
    trireme_store::main()
}
