//! The `trireme-kubelet` binary.

fn main() -> std::process::ExitCode {
    trireme_kubelet::main()
}
