//! The UDP sockets of one endpoint. One task receives from each, so their number bounds the cores that receive.
//!
//! Listening sockets share one port, and the kernel picks one by the peer's address. That holds for replies too, so none of them can
//! dial. Dialling sockets have free ports of their own and are used in turn, which also spreads a peer's connections over its
//! listening sockets and over the queues of its network card.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use quinn::VarInt;
use ringfleet_env::{Env, UdpBinding};

use crate::{Alpn, Identity, LinkConfig, runtime::EnvRuntime};

pub(crate) struct Sockets {
    /// Bound to the endpoint's address; never empty.
    listening: Vec<quinn::Endpoint>,
    dialling: Mutex<Dialling>,
}

struct Dialling {
    /// Each is opened by its first dial.
    sockets: Vec<Option<quinn::Endpoint>>,
    turn: usize,
    is_closed: bool,
}

impl Sockets {
    /// Takes `first`, which is bound to `addr`. Where the port cannot be shared, it listens alone.
    pub(crate) fn new(
        env: &Env,
        (first, addr): (UdpBinding, SocketAddr),
        identity: &Identity,
        config: &LinkConfig,
        [listening, dialling]: [usize; 2],
    ) -> io::Result<Self> {
        let shared: io::Result<Vec<_>> = (1..listening).map(|_| env.share_udp(&first)).collect();
        let shared = shared.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::Unsupported {
                tracing::warn!(%addr, %error, "cannot share the UDP port between sockets; receiving on one");
            }
            Vec::new()
        });
        let listening = std::iter::once(first).chain(shared).map(|socket| drive(env, socket, addr, identity, config));
        let listening = listening.collect::<io::Result<Vec<_>>>()?;
        let mut sockets = vec![None; dialling.max(1)];
        if let [only] = &listening[..] {
            sockets[0] = Some(only.clone());
        }
        Ok(Self { listening, dialling: Mutex::new(Dialling { sockets, turn: 0, is_closed: false }) })
    }

    fn lock(&self) -> MutexGuard<'_, Dialling> {
        self.dialling.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn listening(&self) -> &[quinn::Endpoint] {
        &self.listening
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listening[0].local_addr()
    }

    pub(crate) fn set_server_config(&self, config: Option<&quinn::ServerConfig>) {
        self.listening.iter().for_each(|socket| socket.set_server_config(config.cloned()));
    }

    /// The socket for the next dial.
    pub(crate) fn dialler(
        &self,
        env: &Env,
        alpn: Alpn,
        identity: &Identity,
        config: &LinkConfig,
    ) -> io::Result<quinn::Endpoint> {
        let mut dialling = self.lock();
        if dialling.is_closed {
            // It refuses to dial, with the right error.
            return Ok(self.listening[0].clone());
        }
        let mut at = 0;
        if alpn == Alpn::Data {
            at = dialling.turn;
            dialling.turn = (at + 1) % dialling.sockets.len();
        }
        if let Some(socket) = &dialling.sockets[at] {
            return Ok(socket.clone());
        }
        let mut addr = self.local_addr()?;
        addr.set_port(0);
        let socket = drive(env, env.bind_udp(addr)?, addr, identity, config)?;
        dialling.sockets[at] = Some(socket.clone());
        Ok(socket)
    }

    /// Every socket that is open, once.
    pub(crate) fn all(&self) -> Vec<quinn::Endpoint> {
        let listening = if self.listening.len() == 1 { &[] } else { &self.listening[..] };
        listening.iter().chain(self.lock().sockets.iter().flatten()).cloned().collect()
    }

    pub(crate) fn close(&self, code: u32, reason: &str) {
        self.lock().is_closed = true;
        self.all().iter().for_each(|socket| socket.close(VarInt::from_u32(code), reason.as_bytes()));
    }
}

fn drive(
    env: &Env,
    socket: UdpBinding,
    addr: SocketAddr,
    identity: &Identity,
    config: &LinkConfig,
) -> io::Result<quinn::Endpoint> {
    let runtime = Arc::new(EnvRuntime::new(env.clone()));
    let socket = EnvRuntime::socket(socket)?;
    quinn::Endpoint::new_with_abstract_socket(config.endpoint(env, identity, addr), None, socket, runtime)
}
