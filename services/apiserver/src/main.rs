//! The `trireme-apiserver` binary.

fn main() -> std::process::ExitCode {
    trireme_apiserver::main()
}
