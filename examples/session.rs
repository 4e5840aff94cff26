//! A session: its keys and locks end with it, and its owner is notified.
//!
//! ```text
//! cargo run --example session
//! ```

use std::time::Duration;

use tenure::prelude::*;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::builder("sessions").ephemeral().start().await?;
    node.ready().await;
    let client = node.client();

    let session = client.session(Duration::from_secs(6)).label("indexer").await?;
    println!("{} lives for {:.1} s more, and is renewed by itself", session.id(), session.expires_in().as_secs_f64());

    // Ends the session from outside, like `tenure session kill`.
    client.end_session(session.id()).await?;
    println!("the session is over for its owner: {}", session.lost().await);
    assert!(session.expires_in().is_zero());

    // If a session is closed, no other client has to wait until it expires.
    let session = client.session(Duration::from_secs(60)).await?;
    session.close().await?;

    node.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
