//! The task type that draws one frame of the demo.

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_render::{FRAMES, RenderedFrame, picture};
use tenure_sdk::handler::task::RawHandler;
use tenure_sdk::handler::task_cx::TaskCx;
use tenure_sdk::handler::task_error::TaskError;

/// The handler that draws the frame whose number is the payload, and returns it as a PNG file.
#[derive(Debug)]
pub(crate) struct Render;

impl RawHandler for Render {
    fn run<'a>(&'a self, _cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
        async move {
            let number = std::str::from_utf8(&payload).ok().and_then(|text| text.trim().parse().ok());
            let number: u32 = number.ok_or_else(|| TaskError::fatal("the payload is not a frame number"))?;
            // A frame is drawn without a break, even if the attempt loses its grant meanwhile. The cluster then refuses
            // the late result, and the demo shows that it does.
            let frame = tokio::task::block_in_place(|| RenderedFrame::draw(number))
                .ok_or_else(|| TaskError::fatal(format!("the frame number {number} is not below {FRAMES}")))?;
            Ok(picture::encode(&frame).into())
        }
        .boxed()
    }
}
