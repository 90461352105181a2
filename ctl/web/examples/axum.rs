//! An axum service with the gateway's routes below `/actors`, and a handler of its own. Needs the set `counter`.

use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request};
use axum::middleware::map_request;
use axum::routing::get;
use ringfleet::actors::counter::{Count, Counter, Read};
use ringfleet_web::{Actors, Api, Error, Permit};

/// The whole service.
pub fn app(api: Api) -> Router {
    Router::new()
        .nest("/actors", api.router().layer(map_request(authorize)))
        .route("/totals/{key}", get(total))
        .with_state(api)
}

/// Stands in for your authentication: a proxy in front has checked the user, and sets this header.
async fn authorize(mut request: Request) -> Request {
    let permit = match request.headers().get("x-team").map(|team| team.as_bytes()) {
        Some(b"operations") => Permit::all(),
        Some(b"checkout") => Permit::none().tell("counter").read("counter"),
        _ => Permit::none(),
    };
    request.extensions_mut().insert(permit);
    request
}

async fn total(actors: Actors, Path(key): Path<u64>) -> Result<String, Error> {
    let count: Count = actors.ask_of(Counter::at(key), &Read {}, Duration::from_secs(10)).await?;
    Ok(count.total.to_string())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = ringfleet::connect().await?;
    let api = Api::new(cluster.client())?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    let stop = async move |api: Api| {
        let _ = tokio::signal::ctrl_c().await;
        api.stop();
    };
    axum::serve(listener, app(api.clone())).with_graceful_shutdown(stop(api)).await?;
    Ok(cluster.close().await?)
}
