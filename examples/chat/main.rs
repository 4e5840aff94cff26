//! A chat service with one sharded actor for each room. Start three copies in one directory, each in its own terminal:
//!
//! ```sh
//! export TENURE_JOIN=127.0.0.1:7501,127.0.0.1:7502,127.0.0.1:7503
//! TENURE_LISTEN=127.0.0.1:7501 TENURE_DATA=chat-1 cargo run --example chat    # and likewise 2 and 3
//! ```
//!
//! Type `lobby hello` into two of them. A copy joins each room that it writes to, and then prints all that is said there.
//! Stop or kill the third copy, and type again. `transcript.log` shows when the rooms have moved.

mod room;

use std::collections::HashSet;
use std::error::Error;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use room::{Message, ROOMS, Room};
use tenure::Node;
use tenure::actor::{Next, ShardedActors};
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
        let mut joined = HashSet::new();
        for line in std::io::stdin().lines().map_while(Result::ok) {
            let (room, text) = line.split_once(' ').unwrap_or((&line, ""));
            let said = runtime.block_on(async {
                if !joined.contains(room) {
                    join(&rooms, room.to_owned()).await?;
                    joined.insert(room.to_owned());
                }
                rooms.send(room, Message::Say(name.clone(), text.into())).await
            });
            if let Err(why) = said {
                println!("{why}");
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

/// Subscribes to a room, and prints its lines from then on.
async fn join(rooms: &ShardedActors<Message>, room: String) -> Result<(), tenure::Error> {
    let mut lines = rooms.subscribe::<(String, String)>(&room).await?;
    println!("[{room}] has had {} lines since it was opened", rooms.call(&room, Message::Count).await?);
    tokio::spawn(async move {
        while let Some(next) = lines.next().await {
            match next {
                Ok(Next::Event((author, text))) => println!("[{room}] {author}: {text}"),
                Ok(Next::Gap) => println!("[{room}] some lines may be missing here"),
                Err(why) => println!("[{room}] {why}"),
            }
        }
    });
    Ok(())
}
