//! actix-web. The scope hands each request to the axum router, so both frameworks serve the same code.

use std::future::pending;

use actix_web::body::{BodyStream, SizedStream};
use actix_web::dev::Payload;
use actix_web::error::{ErrorBadRequest, ErrorInternalServerError};
use actix_web::http::StatusCode;
use actix_web::{FromRequest, HttpMessage, HttpRequest, HttpResponse, ResponseError, Scope, web};
use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tower::ServiceExt;

use crate::{Actors, Api, Error, Permit};

/// The gateway's routes below `path` and `/v1`. They refuse every request that has no [`Permit`] in its extensions.
#[must_use]
pub fn scope(path: &str, api: &Api) -> Scope {
    let router: Router = api.router();
    web::scope(path).default_service(web::to(move |request, payload| forward(router.clone(), request, payload)))
}

async fn forward(router: Router, request: HttpRequest, mut payload: web::Payload) -> actix_web::Result<HttpResponse> {
    // The payload cannot leave its thread. It is passed on as the route reads it, so that limits and permits come first.
    let (chunks, mut queue) = mpsc::channel(1);
    let pump = async move {
        while let Some(chunk) = payload.next().await {
            if chunks.send(chunk.map_err(|error| error.to_string())).await.is_err() {
                break;
            }
        }
        drop(chunks);
        pending().await
    };
    let request = convert(&request, Body::from_stream(stream::poll_fn(move |cx| queue.poll_recv(cx))))?;
    let Ok(response) = tokio::select! {
        biased;
        response = router.oneshot(request) => response,
        never = pump => never,
    };
    Ok(convert_back(response))
}

fn convert(request: &HttpRequest, body: Body) -> actix_web::Result<Request> {
    // actix-web has decoded the rest of the path, except for `%2F`. So it has the same slashes as the end of the raw one.
    let (raw, slashes) = (request.uri().path(), request.match_info().unprocessed().matches('/').count());
    let rest = raw.rmatch_indices('/').take(slashes).last().map_or("/", |(at, _)| &raw[at..]);
    let mut converted = Request::builder().method(request.method().as_str());
    converted = converted.uri(format!("{rest}?{}", request.query_string()));
    for (name, value) in request.headers() {
        converted = converted.header(name.as_str(), value.as_bytes());
    }
    if let Some(permit) = request.extensions().get::<Permit>() {
        converted = converted.extension(permit.clone());
    }
    converted.body(body).map_err(ErrorBadRequest)
}

fn status_of(status: axum::http::StatusCode) -> StatusCode {
    StatusCode::from_u16(status.as_u16()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

fn convert_back(response: Response) -> HttpResponse {
    let (parts, body) = response.into_parts();
    let mut converted = HttpResponse::build(status_of(parts.status));
    for (name, value) in &parts.headers {
        converted.append_header((name.as_str(), value.as_bytes()));
    }
    match body.size_hint().exact() {
        Some(bytes) => converted.body(SizedStream::new(bytes, body.into_data_stream())),
        // The compression middleware would hold events back, but leaves a response with this header alone.
        None => {
            converted.insert_header(("content-encoding", "identity")).body(BodyStream::new(body.into_data_stream()))
        }
    }
}

impl ResponseError for Error {
    fn status_code(&self) -> StatusCode {
        status_of(self.0.code.status())
    }

    fn error_response(&self) -> HttpResponse {
        convert_back(self.clone().into_response())
    }
}

impl FromRequest for Actors {
    type Error = actix_web::Error;
    type Future = LocalBoxFuture<'static, actix_web::Result<Self>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let api = request.app_data::<Api>().or_else(|| request.app_data::<web::Data<Api>>().map(web::Data::get_ref));
        let api = api.cloned().ok_or_else(|| ErrorInternalServerError("the application needs `.app_data(api)`"));
        Box::pin(async move { Ok(Self(api?.session().await?)) })
    }
}
