//! The stack size of a service's threads.
//!
//! Objects, schemas and expressions are processed recursively. Their depth is limited when they are parsed, and every
//! thread has room for the deepest, because a stack overflow aborts the process.

use std::{io, panic, thread};

/// Room for the calls of a thread, in bytes. Only what is used takes memory.
pub(crate) const SIZE: usize = 128 << 20;

/// Runs `main` with a stack of [`SIZE`], which all threads get from now on. To be called before any other thread is started.
///
/// # Errors
/// No thread can be started.
pub(crate) fn with_room<T: Send>(name: &str, main: impl FnOnce() -> T + Send) -> io::Result<T> {
    make_default();
    thread::scope(|scope| {
        let thread = thread::Builder::new().name(name.to_owned()).stack_size(SIZE).spawn_scoped(scope, main)?;
        Ok(thread.join().unwrap_or_else(|panic| panic::resume_unwind(panic)))
    })
}

/// actix-server starts its workers with the default size, and the environment is the only way to say what that is.
#[allow(unsafe_code, reason = "setenv(3)")]
fn make_default() {
    if std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1) {
        // SAFETY: there is no other thread that could be reading the environment.
        unsafe { std::env::set_var("RUST_MIN_STACK", SIZE.to_string()) };
    }
}
