//! Network namespaces in which tests simulate nodes, Pods and external hosts. They need root.

use std::fs::{self, File};
use std::future::poll_fn;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::pin::pin;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::thread::JoinHandle;

use anyhow::bail;
use nix::sched::{CloneFlags, setns};

use crate::poll::TIMEOUT;

pub use crate::compat::netns::*;

/// Moves the current thread into the namespace with this [path](Namespace::path). An actor's factory calls this to move
/// the thread that its actor runs on.
///
/// # Panics
/// The namespace cannot be entered.
pub fn enter(path: &str) {
    let entered = File::open(path).map_err(anyhow::Error::from);
    let entered = entered.and_then(|file| Ok(setns(file, CloneFlags::CLONE_NEWNET)?));
    assert!(entered.is_ok(), "{path}: {entered:?}");
}

/// A network namespace; removed when dropped.
#[derive(Debug)]
pub struct Namespace(String);

impl Namespace {
    /// Creates a namespace whose name ends in `suffix`.
    ///
    /// # Errors
    /// `ip` failed; the error has its output.
    pub fn new(suffix: &str) -> anyhow::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("tt{}n{}{suffix}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        ip(&["netns", "add", &name])?;
        let namespace = Self(name);
        namespace.ip(&["link", "set", "lo", "up"])?;
        Ok(namespace)
    }

    /// The namespace's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0
    }

    /// The path of the namespace's file.
    #[must_use]
    pub fn path(&self) -> String {
        format!("/run/netns/{}", self.0)
    }

    /// Runs `ip ARGUMENTS` in the namespace, and returns its output.
    ///
    /// # Errors
    /// `ip` failed; the error has its output.
    pub fn ip(&self, arguments: &[&str]) -> anyhow::Result<String> {
        ip(&[&["-n", &self.0], arguments].concat())
    }

    /// Spawns a thread in the namespace.
    ///
    /// # Panics
    /// The namespace cannot be entered.
    pub fn spawn<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        let path = self.path();
        std::thread::spawn(move || {
            enter(&path);
            work()
        })
    }

    /// Runs `work` on a thread in the namespace, and waits for it.
    ///
    /// # Panics
    /// `work` panicked.
    pub fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.spawn(work).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Runs async `work` in the namespace.
    ///
    /// # Panics
    /// `work` panicked, or the runtime cannot be created.
    pub fn block_on<T, F>(&self, work: impl FnOnce() -> F + Send + 'static) -> T
    where
        T: Send + 'static,
        F: Future<Output = T>,
    {
        self.run(move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(work()),
            Err(error) => panic!("failed to build a runtime: {error}"),
        })
    }

    /// Responds to every TCP connection to `port` with the result of `respond` for the client's address.
    ///
    /// # Errors
    /// The port is in use.
    pub fn serve(&self, port: u16, respond: impl Fn(SocketAddr) -> String + Send + 'static) -> std::io::Result<()> {
        let listener = self.run(move || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))?;
        std::thread::spawn(move || {
            while let Ok((mut stream, peer)) = listener.accept() {
                // The client may have disconnected.
                let _ = stream.write_all(respond(peer).as_bytes());
            }
        });
        Ok(())
    }

    /// Connects from the namespace and reads the whole response.
    ///
    /// # Errors
    /// The connection or the read failed.
    pub fn fetch(&self, address: Ipv4Addr, port: u16) -> std::io::Result<String> {
        self.run(move || fetch(address, port))
    }

    /// Whether packets to an address are silently dropped: nothing has come back by the time `witness`, which is
    /// contacted later, has responded.
    ///
    /// # Errors
    /// The witness cannot be reached.
    pub fn is_blackholed(
        &self,
        address: Ipv4Addr,
        port: u16,
        (witness, witness_port): (Ipv4Addr, u16),
    ) -> std::io::Result<bool> {
        self.block_on(move || async move {
            let mut connecting = pin!(tokio::net::TcpStream::connect((address, port)));
            let mut pending = false;
            // The first poll sends. Each response from the witness lets the kernel report what has arrived in the
            // meantime.
            for _ in 0..4 {
                pending = poll_fn(|context| Poll::Ready(connecting.as_mut().poll(context).is_pending())).await;
                if !pending {
                    break;
                }
                let response = async {
                    let mut witness = tokio::net::TcpStream::connect((witness, witness_port)).await?;
                    tokio::io::copy(&mut witness, &mut tokio::io::sink()).await
                };
                tokio::time::timeout(TIMEOUT, response).await??;
            }
            Ok(pending)
        })
    }

    /// Whether a process in the namespace, such as `nft monitor`, is subscribed to nftables rule changes.
    ///
    /// # Errors
    /// The kernel's list of sockets cannot be read.
    pub fn has_nft_monitor(&self) -> std::io::Result<bool> {
        // NETLINK_NETFILTER, and the bit of NFNLGRP_NFTABLES.
        const FAMILY: &str = "12";
        const GROUP: u32 = 1 << 6;
        let sockets = self.run(|| fs::read_to_string("/proc/thread-self/net/netlink"))?;
        Ok(sockets.lines().any(|line| {
            let mut columns = line.split_whitespace().skip(1);
            let (family, groups) = (columns.next(), columns.nth(1));
            family == Some(FAMILY) && groups.is_some_and(|g| u32::from_str_radix(g, 16).is_ok_and(|g| g & GROUP != 0))
        }))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // The namespace may not exist, which is fine.
        let _ = Command::new("ip").args(["netns", "delete", &self.0]).status();
    }
}

/// Connects from the caller's namespace and reads the whole response.
///
/// # Errors
/// The connection or the read failed.
pub fn fetch(address: Ipv4Addr, port: u16) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::from((address, port)), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn ip(arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("ip").args(arguments).output()?;
    if !output.status.success() {
        bail!("ip {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?)
}
