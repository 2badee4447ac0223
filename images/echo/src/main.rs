//! A small HTTP server that responds with its Pod's name, the path and the headers; the workload of examples and tests.
//!
//! | path | response |
//! |---|---|
//! | anything else | 200, with the Pod's name and the request |
//! | `/readyz` | 200, or 503 while unready; probes are not logged |
//! | `/fail?code=N` | that status (500 by default) |
//! | `/exit?code=N` | 200, then the process exits with that code (1 by default) |
//! | `/stall?seconds=N` | 200 after that delay (30 by default) |
//! | `/unready`, `/ready` | 200, and switches `/readyz` |
//!
//! `ECHO_PORT` (8080), `ECHO_UNREADY=1`, `ECHO_EXIT=N` (exits immediately with that code). Since the image contains
//! only this binary, it is also the tool for `kubectl exec`: `/echo env`, `/echo cat FILE…`, `/echo ls DIR`, `/echo
//! stdin` (copies standard input to standard output), `/echo sleep SECONDS`, `/echo get URL-without-scheme`, `/echo
//! resolve NAME`.
#![allow(clippy::print_stdout, reason = "a container's log is its standard output")]

mod server;
mod tools;

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let result = match arguments.next().as_deref() {
        None | Some("serve") => server::serve(),
        Some(tool) => tools::run(tool, &arguments.collect::<Vec<_>>()).map(|()| 0),
    };
    match result {
        Ok(code) => ExitCode::from(code),
        Err(e) => {
            println!("echo: {e}");
            ExitCode::FAILURE
        }
    }
}
