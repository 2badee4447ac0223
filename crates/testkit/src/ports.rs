//! Reserves ports for processes that must know their port before they start.

use std::fs::{self, File};
use std::net::TcpListener;
use std::sync::{Mutex, PoisonError};

use anyhow::bail;

/// Below the kernel's ephemeral range, so that an outgoing connection cannot take the port of a process that is briefly
/// down. (`trireme up` assigns ports from 20000 to 29000.)
const FIRST_PORT: u16 = 10_000;
const PORT_COUNT: u16 = 9_000;

/// The locks that reserve this process's ports against other test processes. They are released when it exits.
static LOCKS: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Reserves a TCP port on 127.0.0.1 until this process exits, whether or not anything listens on it.
///
/// # Errors
/// No port is free, or the lock directory cannot be written.
pub fn reserve() -> anyhow::Result<u16> {
    let directory = std::env::temp_dir().join("trireme-test-ports");
    fs::create_dir_all(&directory)?;
    let mut locks = LOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    let start = u16::try_from(std::process::id() % u32::from(PORT_COUNT))?;
    for offset in 0..PORT_COUNT {
        let port = FIRST_PORT + (start + offset) % PORT_COUNT;
        let lock = File::options().create(true).append(true).open(directory.join(port.to_string()))?;
        if lock.try_lock().is_ok() && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            locks.push(lock);
            return Ok(port);
        }
    }
    bail!("no free port from {FIRST_PORT} to {}", FIRST_PORT + PORT_COUNT)
}

#[cfg(test)]
mod tests {
    #[test]
    fn reserved_ports_are_distinct() -> anyhow::Result<()> {
        let (first, second) = (super::reserve()?, super::reserve()?);
        assert_ne!(first, second);
        drop((std::net::TcpListener::bind(("127.0.0.1", first))?, std::net::TcpListener::bind(("127.0.0.1", second))?));
        Ok(())
    }
}
