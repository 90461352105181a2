//! UDP in memory. A datagram goes to the socket with its port, whatever its IP address, or is dropped if there is none.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use ringfleet_env::{BoxFuture, Datagram, DatagramMeta, DatagramSocket, Net, UdpBinding};

use crate::lock;

/// Port 0 binds the next one from here. Lower ones are silent unless a test binds them.
const FIRST_PORT: u16 = 32_768;

#[derive(Debug, Default)]
struct Inbox {
    datagrams: VecDeque<(SocketAddr, Vec<u8>)>,
    reader: Option<Waker>,
}

#[derive(Debug, Default)]
struct Ports {
    inboxes: BTreeMap<u16, Inbox>,
    assigned: u16,
    sent: u64,
    /// Every datagram whose number is a multiple of this is lost. None is if this is 0.
    lose_every: u64,
}

#[derive(Debug)]
pub(crate) struct Loopback(Arc<Mutex<Ports>>);

impl Loopback {
    pub(crate) fn new(lose_every: u64) -> Self {
        Self(Arc::new(Mutex::new(Ports { lose_every, ..Ports::default() })))
    }
}

impl Net for Loopback {
    fn bind_udp(&self, mut addr: SocketAddr) -> io::Result<UdpBinding> {
        let mut ports = lock(&self.0);
        if addr.port() == 0 {
            addr.set_port(FIRST_PORT.checked_add(ports.assigned).ok_or(io::ErrorKind::AddrNotAvailable)?);
            ports.assigned += 1;
        }
        if ports.inboxes.contains_key(&addr.port()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        ports.inboxes.insert(addr.port(), Inbox::default());
        Ok(UdpBinding::Simulated(Arc::new(Socket { ports: self.0.clone(), addr })))
    }

    fn listen_tcp(&self, _: SocketAddr) -> io::Result<TcpListener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn resolve(&self, host_port: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let addr =
            host_port.parse().map_err(|_| io::Error::other(format!("{host_port} is not an IP address and port")));
        Box::pin(async move { Ok(vec![addr?]) })
    }
}

#[derive(Debug)]
struct Socket {
    ports: Arc<Mutex<Ports>>,
    addr: SocketAddr,
}

impl DatagramSocket for Socket {
    fn send(&self, datagram: Datagram<'_>) -> io::Result<()> {
        let mut ports = lock(&self.ports);
        ports.sent += 1;
        if ports.sent.is_multiple_of(ports.lose_every) {
            return Ok(());
        }
        let reader = ports.inboxes.get_mut(&datagram.destination.port()).and_then(|inbox| {
            inbox.datagrams.push_back((self.addr, datagram.contents.to_vec()));
            inbox.reader.take()
        });
        drop(ports);
        reader.into_iter().for_each(Waker::wake);
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [DatagramMeta],
    ) -> Poll<io::Result<usize>> {
        let mut ports = lock(&self.ports);
        let inbox = ports.inboxes.entry(self.addr.port()).or_default();
        let Some((source, contents)) = inbox.datagrams.pop_front() else {
            inbox.reader = Some(cx.waker().clone());
            return Poll::Pending;
        };
        // A dual-stack socket sees an IPv4 peer as a mapped address.
        let ip =
            if self.addr.is_ipv6() { Ipv4Addr::LOCALHOST.to_ipv6_mapped().into() } else { Ipv4Addr::LOCALHOST.into() };
        let (source, bytes) = (SocketAddr::new(ip, source.port()), contents.len().min(buffers[0].len()));
        buffers[0][..bytes].copy_from_slice(&contents[..bytes]);
        meta[0] = DatagramMeta { source, bytes, ecn: None, destination_ip: None };
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let inbox = lock(&self.ports).inboxes.remove(&self.addr.port());
        // Dropping its waker may drop a task, and so another socket.
        drop(inbox);
    }
}
