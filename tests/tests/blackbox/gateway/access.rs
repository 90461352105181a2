//! TLS, credentials and roles.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use ringfleet_link::{ClusterCa, Role, Validity};
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Events, Gateway, answer, http_client, ok, refused};
use crate::access::says;
use crate::operations::{ctl, smallest};
use crate::support::{BINARY, run};

const CLIENT: &str = "client-0123456789abcdefghij";
const VIEWER: &str = "viewer-0123456789abcdefghij";
const READ: &str = "/v1/sets/counter/actors/1/ask/Read";
const TICKETS: &str = "/v1/topics/test.notebook/tickets";

/// Writes a new server certificate, and returns a store that trusts only it.
fn renew(folder: &Path) -> Result<RootCertStore> {
    let server = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    fs::write(folder.join("server.crt"), server.cert.pem())?;
    fs::write(folder.join("server.key"), server.signing_key.serialize_pem())?;
    let mut roots = RootCertStore::empty();
    roots.add(server.cert.der().clone())?;
    Ok(roots)
}

#[test]
fn callers_get_the_role_of_their_token_or_certificate() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        cluster.apply("counter", Keys::Hashed, 1).await?;
        let folder = cluster.local.folder();
        let roots = renew(folder)?;
        let viewer = format!("{{name: v, role: viewer, token: {VIEWER}}}");
        fs::write(
            folder.join("tokens.yaml"),
            format!("tokens: [{viewer}, {{name: c, role: client, token: {CLIENT}}}]"),
        )?;
        let (tls, tokens) = ("--tls-cert server.crt --tls-key server.key", "--tokens tokens.yaml");

        // A documentation address, which no interface has: a gateway that skipped the check could not bind it.
        for flags in ["", tls, tokens] {
            let (code, said) = ctl(&cluster, format!("gateway --listen 192.0.2.1:0 {flags}").trim()).await?;
            ensure!(code == 2 && said.contains("is not a loopback address"), "{flags}: {said}");
        }
        let (code, said) = ctl(&cluster, "gateway --listen 127.0.0.1:0 --context viewer").await?;
        ensure!(code == 3 && said.contains("another role"), "{said}");

        let origin = "https://app.example.com";
        let flags = format!("{tls} {tokens} --client-certificates --allow-origin {origin}");
        let mut gateway = Gateway::start(&cluster, &flags).await?;
        let with_certificate = |folder: &Path| {
            let certificate = CertificateDer::from_pem_file(folder.join("tls.crt"))?;
            http_client(roots.clone(), Some((certificate, PrivateKeyDer::from_pem_file(folder.join("tls.key"))?)))
        };
        for (holder, status) in [("client", 200), ("operator", 200), ("viewer", 403), ("n1", 403)] {
            gateway.http = with_certificate(&folder.join(holder))?;
            ensure!(answer(gateway.post(READ, "{}")).await?.0 == status, "{holder}");
        }
        gateway.http = with_certificate(&folder.join("client"))?;
        refused(gateway.post(TICKETS, ""), 403, "issued for a bearer token").await?;
        let page = gateway.get("/v1/topics/test.notebook").header("origin", origin).send().await?;
        ensure!(page.status() == 200 && page.headers()["access-control-allow-credentials"] == "true");
        drop(page);
        says(&cluster, "ca issue client app", 0, "").await?;
        let own = std::mem::replace(&mut gateway.http, with_certificate(&folder.join("app"))?);
        let mut revoked = Events::open(gateway.get("/v1/topics/test.notebook")).await?;
        says(&cluster, "credential revoke --certificate app/tls.crt", 0, "is revoked").await?;
        ensure!(revoked.next().await?.1["error"]["code"] == "unauthenticated");
        refused(gateway.post(READ, "{}"), 401, "client `app` is revoked").await?;
        gateway.http = own;
        ok(gateway.post(READ, "{}")).await?;
        let validity = Validity::from_now(env.wall_ms(), PATIENCE);
        let stranger = ClusterCa::create("test", validity)?.issue(Role::Operator, "stranger", validity)?;
        stranger.save(&*env.disk(), &folder.join("stranger"))?;
        gateway.http = with_certificate(&folder.join("stranger"))?;
        ensure!(gateway.post(READ, "{}").send().await.is_err(), "another CA's certificate was accepted");

        gateway.http = http_client(roots.clone(), None)?;
        ensure!(gateway.get("/readyz").send().await?.status() == 200);
        let routes = |gateway: &Gateway| {
            let posts = [READ, "/v1/sets/counter/actors/1/tell/Read", "/v1/sets/counter/tell/Read", TICKETS];
            let gets = ["/v1/sets/counter/actors/1", "/v1/topics/test.notebook"].map(|path| gateway.get(path));
            posts.map(|path| gateway.post(path, "{}")).into_iter().chain(gets)
        };
        for request in routes(&gateway).chain([gateway.get("/openapi.json")]) {
            refused(request, 401, "unauthenticated").await?;
        }
        for request in routes(&gateway) {
            refused(request.bearer_auth(VIEWER), 403, "the role viewer").await?;
        }
        refused(gateway.post(READ, "{}").bearer_auth(&CLIENT[1..]), 401, "no valid bearer token").await?;
        ok(gateway.get("/openapi.json").bearer_auth(VIEWER)).await?;
        let page = gateway.post(READ, "{}").bearer_auth(CLIENT).header("origin", origin).send().await?;
        ensure!(page.status() == 200 && page.headers()["access-control-allow-origin"] == origin);

        // A ticket opens its topic on any gateway that has the token, and nothing else.
        let issued = ok(gateway.post(TICKETS, "").bearer_auth(CLIENT)).await?;
        let url = issued["url"].as_str().context("a URL")?;
        let (_, ticket) = url.split_once("&ticket=").context("a ticket")?;
        let replica = Gateway::start(&cluster, &format!("{tokens} --allow-origin {origin}")).await?;
        let mut page = Events::open(replica.get(url).header("origin", origin)).await?;
        ensure!(!page.response.headers().contains_key("access-control-allow-credentials"));
        refused(replica.get(url).header("origin", "https://example.com"), 403, "--allow-origin").await?;
        refused(replica.get(&url.replace("notebook", "other")), 401, "not valid for this topic").await?;
        refused(replica.get(&url.replace(ticket, CLIENT)), 401, "not valid for this topic").await?;
        for path in [READ, TICKETS] {
            refused(replica.post(&format!("{path}?ticket={ticket}"), "{}"), 401, "unauthenticated").await?;
        }
        refused(gateway.post("/v1/topics/test.notebok/tickets", "").bearer_auth(CLIENT), 404, "known topics").await?;

        let mut events = Events::open(gateway.get("/v1/topics/test.notebook").bearer_auth(CLIENT)).await?;
        let renewed = renew(folder)?;
        fs::write(folder.join("tokens.yaml"), format!("tokens: [{viewer}]"))?;
        ensure!(events.next().await?.1["error"]["code"] == "unauthenticated");
        ensure!(page.next().await?.1["error"]["code"] == "unauthenticated");
        refused(replica.get(url), 401, "its token was removed").await?;
        gateway.http = http_client(renewed, None)?;
        refused(gateway.post(READ, "{}").bearer_auth(CLIENT), 401, "no valid bearer token").await?;
        cluster.stop().await
    });
}
