//! The route `/openapi.json`.

use api::openapi::TEXT;
use axum::http::header;
use axum::response::IntoResponse;

pub(crate) async fn show() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], TEXT)
}
