//! The stack size of a service's threads.
//!
//! Objects, schemas and expressions are processed recursively. Their depth is limited when they are parsed, and every
//! thread's stack must fit the maximum depth, because a stack overflow aborts the process.

use std::{io, panic, thread};

/// The stack size in bytes. Only the pages in use take memory.
pub(crate) const SIZE: usize = 128 << 20;

/// Runs `main` with a stack of [`SIZE`], and makes that the default for new threads. Must be called before any other
/// thread is started.
///
/// # Errors
/// The thread cannot be started.
pub(crate) fn with_large_stack<T: Send>(name: &str, main: impl FnOnce() -> T + Send) -> io::Result<T> {
    set_default_size();
    thread::scope(|scope| {
        let thread = thread::Builder::new().name(name.to_owned()).stack_size(SIZE).spawn_scoped(scope, main)?;
        Ok(thread.join().unwrap_or_else(|panic| panic::resume_unwind(panic)))
    })
}

/// actix-server starts its workers with the default stack size, which can only be set through the environment.
#[allow(unsafe_code, reason = "setenv(3)")]
fn set_default_size() {
    if std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1) {
        // SAFETY: there is no other thread that could be reading the environment.
        unsafe { std::env::set_var("RUST_MIN_STACK", SIZE.to_string()) };
    }
}
