//! Network namespaces in which tests simulate nodes, Pods and external hosts. They need root.

use std::fs::{self, File};
use std::future::poll_fn;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::pin::pin;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::thread::JoinHandle;

use anyhow::bail;
use nix::sched::{CloneFlags, setns};

use crate::poll::TIMEOUT;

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

/// Lets one test run in either IP family: it names IPv4 addresses, and this maps them to the family's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Addresses stay as they are.
    Ipv4,
    /// `10.244.1.2` becomes `fd00:a:f4:1::2`, and a /24 becomes a /64.
    Ipv6,
}

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    /// This family's form of an address.
    #[must_use]
    pub fn ip(self, address: Ipv4Addr) -> IpAddr {
        let [a, b, c, d] = address.octets().map(u16::from);
        match self {
            Self::Ipv4 => address.into(),
            Self::Ipv6 if address.is_unspecified() => Ipv6Addr::UNSPECIFIED.into(),
            Self::Ipv6 => Ipv6Addr::new(0xfd00, a, b, c, 0, 0, 0, d).into(),
        }
    }

    /// This family's form of a CIDR.
    #[must_use]
    pub fn cidr(self, address: impl Into<Ipv4Addr>, bits: u8) -> String {
        let bits = match (self, bits) {
            (Self::Ipv4, _) | (_, 0) => bits,
            (Self::Ipv6, ..=24) => 16 + 2 * bits,
            (Self::Ipv6, _) => 96 + bits,
        };
        format!("{}/{bits}", self.ip(address.into()))
    }

    /// The first value for IPv4, and the second for IPv6.
    pub fn select<T>(self, ipv4: T, ipv6: T) -> T {
        if self == Self::Ipv4 { ipv4 } else { ipv6 }
    }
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

    /// Makes the IPv6 addresses of new interfaces usable at once, without duplicate address detection.
    ///
    /// # Errors
    /// The kernel has no IPv6.
    pub fn disable_dad(&self) -> std::io::Result<()> {
        self.run(|| fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0"))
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

    /// Responds to every TCP connection to `port`, of either family, with the result of `respond` for the client's address.
    ///
    /// # Errors
    /// The port is in use.
    pub fn serve(&self, port: u16, respond: impl Fn(SocketAddr) -> String + Send + 'static) -> std::io::Result<()> {
        // The second serves a kernel without IPv6.
        let addresses = [SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), (Ipv4Addr::UNSPECIFIED, port).into()];
        let listener = self.run(move || TcpListener::bind(&addresses[..]))?;
        std::thread::spawn(move || {
            while let Ok((mut stream, peer)) = listener.accept() {
                let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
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
    pub fn fetch(&self, address: IpAddr, port: u16) -> std::io::Result<String> {
        self.run(move || fetch(address, port))
    }

    /// Whether packets to an address are silently dropped: nothing has come back by the time `witness`, which is
    /// contacted later, has responded.
    ///
    /// # Errors
    /// The witness cannot be reached.
    pub fn is_blackholed(&self, address: IpAddr, port: u16, witness: (IpAddr, u16)) -> std::io::Result<bool> {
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
                    let mut witness = tokio::net::TcpStream::connect(witness).await?;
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
pub fn fetch(address: IpAddr, port: u16) -> std::io::Result<String> {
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
