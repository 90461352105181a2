//! Mutual TLS and SASL/PLAIN in front of the mock broker, which has neither.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

const SASL_HANDSHAKE: u8 = 17;
const API_VERSIONS: u8 = 18;
const SASL_AUTHENTICATE: u8 = 36;
const AUTHENTICATION_FAILED: u8 = 58;

/// Writes `kafka-ca.crt`, `kafka.crt` and `kafka.key` for the client, and returns the address to use in place of `broker`.
pub fn start(broker: SocketAddr, folder: &Path, user: &str, password: &str) -> Result<SocketAddr> {
    let (authority, own) = crate::tls::write(folder)?;
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let (provider, mut roots) = (Arc::new(rustls::crypto::ring::default_provider()), RootCertStore::empty());
    roots.add(CertificateDer::from_pem_slice(authority.as_bytes())?)?;
    let tls = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build()?)
        .with_single_cert(
            vec![CertificateDer::from_pem_slice(own.as_bytes())?],
            PrivateKeyDer::from_pem_slice(own.as_bytes())?,
        )?;
    let (listener, tls) = (TcpListener::bind("127.0.0.1:0")?, Arc::new(tls));
    let (address, token) = (listener.local_addr()?, format!("\0{user}\0{password}"));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (client, token) =
                (StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), stream), token.clone());
            std::thread::spawn(move || relay(client, broker, address.port(), &token));
        }
    });
    Ok(address)
}

/// Kafka answers requests in order, so one at a time will do.
fn relay(mut client: impl Read + Write, broker: SocketAddr, port: u16, token: &str) -> Result<()> {
    let (mut upstream, mut is_authenticated) = (TcpStream::connect(broker)?, false);
    let advertised = |port: u16| [&b"127.0.0.1\0\0"[..], &port.to_be_bytes()].concat();
    let (theirs, ours) = (advertised(broker.port()), advertised(port));
    loop {
        let request = read_frame(&mut client)?;
        let (api, version, correlation) = (request[1], request[3], &request[4..8]);
        let response = match api {
            SASL_HANDSHAKE => [correlation, b"\0\0\0\0\0\x01\0\x05PLAIN"].concat(),
            SASL_AUTHENTICATE => {
                is_authenticated = request.ends_with(token.as_bytes());
                // Like a careless broker, it repeats the password that it refuses.
                let echo = request.rsplit(|byte| *byte == 0).next().unwrap();
                let code = if is_authenticated { 0 } else { AUTHENTICATION_FAILED };
                [correlation, &[0, code, 0, echo.len() as u8], echo, &[0; 4]].concat()
            }
            _ => {
                ensure!(is_authenticated || api == API_VERSIONS, "not authenticated");
                write_frame(&mut upstream, &request)?;
                let mut response = read_frame(&mut upstream)?;
                if api == API_VERSIONS && version < 3 {
                    response[9] += 2;
                    response.splice(10..10, [0, SASL_HANDSHAKE, 0, 0, 0, 1, 0, SASL_AUTHENTICATE, 0, 0, 0, 0]);
                }
                while let Some(at) = response.windows(theirs.len()).position(|window| window == theirs) {
                    response[at..][..ours.len()].copy_from_slice(&ours);
                }
                response
            }
        };
        write_frame(&mut client, &response)?;
    }
}

fn read_frame(input: &mut impl Read) -> Result<Vec<u8>> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    input.read_exact(&mut frame)?;
    Ok(frame)
}

fn write_frame(output: &mut impl Write, frame: &[u8]) -> Result<()> {
    output.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())?;
    Ok(output.flush()?)
}
