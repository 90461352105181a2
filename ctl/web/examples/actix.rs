//! An actix-web service with the gateway's routes below `/actors`, and a handler of its own. Needs the set `counter`.

use std::time::Duration;

use actix_web::dev::{Service, ServiceRequest};
use actix_web::{App, HttpMessage, HttpServer, web};
use ringfleet::actors::counter::{Count, Counter, Read};
use ringfleet_web::{Actors, Api, Error, Permit};

/// The whole service.
pub fn configure(api: &Api, config: &mut web::ServiceConfig) {
    let routes = ringfleet_web::actix::scope("/actors", api).wrap_fn(|request, next| {
        let permit = authorize(&request);
        request.extensions_mut().insert(permit);
        next.call(request)
    });
    config.app_data(api.clone()).service(routes).route("/totals/{key}", web::get().to(total));
}

/// Stands in for your authentication: a proxy in front has checked the user, and sets this header.
fn authorize(request: &ServiceRequest) -> Permit {
    match request.headers().get("x-team").map(|team| team.as_bytes()) {
        Some(b"operations") => Permit::all(),
        Some(b"checkout") => Permit::none().tell("counter").read("counter"),
        _ => Permit::none(),
    }
}

async fn total(actors: Actors, key: web::Path<u64>) -> Result<String, Error> {
    let count: Count = actors.ask_of(Counter::at(*key), &Read {}, Duration::from_secs(10)).await?;
    Ok(count.total.to_string())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = ringfleet::connect().await?;
    let api = Api::new(cluster.client())?;
    let server = HttpServer::new(move || App::new().configure(|config| configure(&api, config)));
    server.bind("127.0.0.1:8080")?.run().await?;
    Ok(cluster.close().await?)
}
