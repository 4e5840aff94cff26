//! A chat service with one sharded actor for each room. Start three copies in one directory, each in its own terminal:
//!
//! ```sh
//! export TENURE_JOIN=127.0.0.1:7501,127.0.0.1:7502,127.0.0.1:7503
//! TENURE_LISTEN=127.0.0.1:7501 TENURE_DATA=chat-1 cargo run --example chat    # and likewise 2 and 3
//! ```
//!
//! Type `lobby hello` into any of them, and watch `transcript.log`. Then stop or kill a copy, and type again.

mod room;

use std::error::Error;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use room::{Message, ROOMS, Room};
use tenure::Node;
use tenure::actor::ShardedActors;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let transcript = Arc::new(File::options().create(true).append(true).open("transcript.log")?);
    let node = Node::builder("chat")
        .configure_from_env()
        .sharded(ROOMS, move |cx| (Room { transcript: transcript.clone(), cx }, ()))
        .start()
        .await?;

    let (rooms, runtime) = (node.client().sharded::<Message>(ROOMS)?, tokio::runtime::Handle::current());
    let name = node.name().to_owned();
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            let (room, text) = line.split_once(' ').unwrap_or((&line, ""));
            match runtime.block_on(say(&rooms, room, &name, text)) {
                Ok(lines) => println!("{room:?} has had {lines} lines since it was opened"),
                Err(why) => println!("{why}"),
            }
        }
    });

    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    node.shutdown(Duration::from_secs(60)).await;
    Ok(())
}

async fn say(rooms: &ShardedActors<Message>, room: &str, author: &str, text: &str) -> Result<u64, tenure::Error> {
    rooms.send(room, Message::Say(author.into(), text.into())).await?;
    rooms.call(room, Message::Count).await
}
