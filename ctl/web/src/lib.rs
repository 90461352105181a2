//! Ringfleet inside an axum or actix-web service.
