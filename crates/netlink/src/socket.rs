//! Sends a request, and collects its response.

use std::{fmt::Display, fs::File, io, path::Path};

use netlink_packet_core::{
    Emitable, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST,
    NetlinkBuffer, NetlinkHeader,
};
use netlink_sys::Socket;
use nix::{
    libc,
    sched::{CloneFlags, setns},
};

pub(crate) const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;
pub(crate) const REPLACE: u16 = NLM_F_CREATE | NLM_F_REPLACE;
/// How often a listing starts over because the table changed meanwhile.
const MAX_DUMP_ATTEMPTS: usize = 20;

/// A connection to the kernel, in one network namespace.
#[derive(Debug)]
pub struct Netlink {
    socket: Socket,
    sequence: u32,
}

impl Netlink {
    /// Connects in this thread's network namespace.
    ///
    /// # Errors
    /// No socket can be created.
    pub fn open() -> io::Result<Self> {
        let socket = Socket::new(libc::NETLINK_ROUTE).map_err(context("open a netlink socket"))?;
        Ok(Self { socket, sequence: 0 })
    }

    /// Connects in the network namespace that a file, such as `/run/netns/NAME`, refers to.
    ///
    /// # Errors
    /// The namespace cannot be entered.
    pub fn open_in(namespace: &Path) -> io::Result<Self> {
        // A socket stays in the namespace that it was created in.
        let open = || {
            setns(File::open(namespace)?, CloneFlags::CLONE_NEWNET)?;
            Self::open()
        };
        let opened = std::thread::scope(|scope| scope.spawn(open).join());
        let opened = opened.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        opened.map_err(context(format_args!("enter {}", namespace.display())))
    }

    /// Returns the payloads of the response.
    pub(crate) fn request(&mut self, kind: u16, flags: u16, message: &impl Emitable) -> io::Result<Vec<Vec<u8>>> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut bytes = vec![0; NetlinkHeader::LEN];
        message.emit(&mut bytes).map_err(io::Error::other)?;
        // The header starts with the length of the whole message.
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?.to_ne_bytes();
        bytes[..length.len()].copy_from_slice(&length);
        let mut header = NetlinkBuffer::new(&mut bytes).map_err(io::Error::other)?;
        header.set_message_type(kind);
        header.set_flags(NLM_F_REQUEST | NLM_F_ACK | flags);
        header.set_sequence_number(self.sequence);
        self.socket.send(&bytes, 0)?;

        let (mut payloads, mut is_inconsistent) = (Vec::new(), false);
        loop {
            let (datagram, _) = self.socket.recv_from_full()?;
            let mut rest = datagram.as_slice();
            while !rest.is_empty() {
                let reply = NetlinkBuffer::new(rest).map_err(io::Error::other)?;
                rest = rest.get((reply.length() as usize).next_multiple_of(4)..).unwrap_or_default();
                if reply.sequence_number() != self.sequence {
                    continue;
                }
                is_inconsistent |= reply.flags() & NLM_F_DUMP_INTR != 0;
                if !matches!(reply.message_type().into(), libc::NLMSG_DONE | libc::NLMSG_ERROR) {
                    payloads.push(reply.payload().to_vec());
                    continue;
                }
                return match reply.payload().first_chunk().map_or(0, |code| i32::from_ne_bytes(*code)) {
                    0 if is_inconsistent => Err(io::ErrorKind::Interrupted.into()),
                    0 => Ok(payloads),
                    code => Err(io::Error::from_raw_os_error(-code)),
                };
            }
        }
    }

    pub(crate) fn change(&mut self, kind: u16, flags: u16, message: &impl Emitable) -> io::Result<()> {
        self.request(kind, flags, message).map(drop)
    }

    pub(crate) fn delete(&mut self, kind: u16, message: &impl Emitable) -> io::Result<()> {
        const ABSENT: [i32; 4] = [libc::ENOENT, libc::ESRCH, libc::ENODEV, libc::EADDRNOTAVAIL];
        match self.change(kind, 0, message) {
            Err(error) if error.raw_os_error().is_some_and(|code| ABSENT.contains(&code)) => Ok(()),
            result => result,
        }
    }

    pub(crate) fn dump(&mut self, kind: u16, message: &impl Emitable) -> io::Result<Vec<Vec<u8>>> {
        for _ in 1..MAX_DUMP_ATTEMPTS {
            match self.request(kind, NLM_F_DUMP, message) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
        self.request(kind, NLM_F_DUMP, message)
    }
}

/// Names the operation in an error, and keeps the error's kind.
pub(crate) fn context(operation: impl Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("failed to {operation}: {error}"))
}
