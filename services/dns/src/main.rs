//! The `trireme-dns` binary.

fn main() -> std::process::ExitCode {
    trireme_dns::main()
}
