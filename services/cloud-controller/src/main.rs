//! The `trireme-cloud-controller` binary.

fn main() -> std::process::ExitCode {
    trireme_cloud_controller::main()
}
