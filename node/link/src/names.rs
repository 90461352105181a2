//! Dialling by name.
//!
//! A name may have several addresses, of both families, and who listens may do so on one of them only: `localhost` is often `::1` first,
//! and a listener on `0.0.0.0` is not there. Nothing says so (a datagram to nobody is lost), so the addresses are dialled one shortly after
//! the other, and the first connection is taken (after RFC 8305).
//!
//! Cached addresses are dialled at once. A fresh lookup runs alongside, and any new address that it finds joins the race.

use std::{
    net::{IpAddr, Ipv6Addr, SocketAddr},
    pin::pin,
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};

use crate::{Alpn, ConnectError, Connection, Endpoint, Expect};

/// How long an address is dialled alone before the next one is, too. Less where there is little time.
const HEAD_START: Duration = Duration::from_millis(100);
/// Addresses of one name that are dialled; further ones are not.
const ADDRS_MAX: usize = 4;

/// Whether a socket that is bound to `own` can send to `addr`. One of IPv6 that is bound to no address reaches IPv4, too.
fn reaches(own: IpAddr, addr: IpAddr) -> bool {
    own.is_ipv4() == addr.is_ipv4() || own == IpAddr::V6(Ipv6Addr::UNSPECIFIED)
}

fn is_name(host_port: &str) -> bool {
    host_port.parse::<SocketAddr>().is_err()
}

impl Endpoint {
    /// Keeps these `host:port` names resolved in the background, so that even their first dial survives a DNS outage.
    /// Replaces the names of the previous call.
    pub fn prefetch<'a>(&self, names: impl IntoIterator<Item = &'a String>) {
        let names = names.into_iter().map(String::as_str).filter(|name| is_name(name)).collect();
        self.inner.resolver.prefetch(&self.inner.env, &names);
    }

    /// Connects to the process at `host:port`, as [`Endpoint::connect`] does; `limit` is for looking the name up, too.
    ///
    /// # Errors
    /// [`ConnectError`]; of several addresses that of the first, unless another one's says that dialling again is useless.
    pub async fn connect_to(
        &self,
        host_port: &str,
        alpn: Alpn,
        expect: Expect,
        limit: Duration,
    ) -> Result<Connection, ConnectError> {
        let env = &self.inner.env;
        let errors = (alpn == Alpn::Data).then_some(&self.inner.dial_errors);
        errors.inspect(|errors| errors.started(env.now(), host_port));
        let result = self.race(host_port, alpn, &expect, limit).await;
        errors.inspect(|errors| errors.ended(env.now(), host_port, result.as_ref().err()));
        result
    }

    async fn race(
        &self,
        host_port: &str,
        alpn: Alpn,
        expect: &Expect,
        limit: Duration,
    ) -> Result<Connection, ConnectError> {
        let env = &self.inner.env;
        let deadline = env.now() + limit;
        let cache = is_name(host_port).then(|| self.inner.resolver.resolve(env, host_port));
        let mut found = cache.as_ref().map(|cache| cache.borrow().addrs.clone()).unwrap_or_default();
        let mut lookup = pin!(env.timeout_at(deadline, async move {
            let Some(mut cache) = cache else { return env.resolve(host_port).await.map_err(|e| e.to_string()) };
            cache.changed().await.map_err(|_| "the lookup was cancelled".to_owned())?;
            let fresh = cache.borrow().clone();
            fresh.error.map_or(Ok(fresh.addrs), Err)
        }));
        let head_start = HEAD_START.min(limit / (2 * ADDRS_MAX as u32));
        let (mut dials, mut dialled, mut failures) = (FuturesUnordered::new(), Vec::new(), Vec::new());
        let (mut looking_up, mut reason) = (true, "no address".to_owned());
        loop {
            self.keep_reachable(&mut found);
            found.retain(|addr| !dialled.contains(addr));
            for (at, addr) in (0..).zip(found.drain(..)) {
                dialled.push(addr);
                dials.push(async move {
                    if at > 0 {
                        env.sleep(at * head_start).await;
                    }
                    (at, self.connect_by(deadline, addr, alpn, expect.clone(), limit).await)
                });
            }
            tokio::select! {
                biased;
                Some((at, result)) = dials.next() => match result {
                    Ok(connection) => return Ok(connection),
                    Err(error) => failures.push((error.is_transient(), at, error)),
                },
                result = &mut lookup, if looking_up => {
                    looking_up = false;
                    match result {
                        Ok(Ok(addrs)) => found = addrs,
                        Ok(Err(error)) => reason = error,
                        Err(_) => reason = format!("no answer within {limit:?}"),
                    }
                }
                else => break,
            }
        }
        let telling = failures.into_iter().min_by_key(|(transient, at, _)| (*transient, *at));
        Err(telling.map_or(ConnectError::Unresolved { name: host_port.to_owned(), reason }, |(_, _, error)| error))
    }

    fn keep_reachable(&self, addrs: &mut Vec<SocketAddr>) {
        if let Ok(own) = self.local_addr()
            && addrs.iter().any(|addr| reaches(own.ip(), addr.ip()))
        {
            addrs.retain(|addr| reaches(own.ip(), addr.ip()));
        }
        addrs.truncate(ADDRS_MAX);
    }
}
