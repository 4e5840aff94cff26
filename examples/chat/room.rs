//! A chat room: an ordinary ractor actor. Tenure runs one for each room that is in use.

use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tenure::actor::{ActorCx, Sharded};

/// The kind of actor. The transcript has fencing tokens, so the rooms of a dead node may move without delay.
pub const ROOMS: Sharded = Sharded::new("room").idle_timeout(Duration::from_secs(600)).fast_release();

/// The messages of a room.
#[derive(tenure::actor::Message)]
pub enum Message {
    /// An author says something, which the room publishes.
    Say(String, String),
    /// Asks for the number of lines since the room was opened on its present node.
    #[rpc]
    Count(RpcReplyPort<u64>),
}

/// A room. All rooms of all nodes append to one transcript, which stands for a database.
pub struct Room {
    /// The transcript. A reader ignores a line whose fencing token is lower than an earlier one of the same room.
    pub transcript: Arc<File>,
    /// The name of the room, and its fencing token.
    pub cx: ActorCx,
}

impl Actor for Room {
    type Msg = Message;
    type State = u64;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Message>, _: ()) -> Result<u64, ActorProcessingErr> {
        self.record("opened").map(|()| 0)
    }

    async fn handle(&self, _: ActorRef<Message>, message: Message, lines: &mut u64) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Say(author, text) => {
                *lines += 1;
                self.record(&format!("{author:?} {text:?}"))?;
                self.cx.publish(&(author, text))?;
            }
            // The caller may have stopped waiting.
            Message::Count(reply) => drop(reply.send(*lines)),
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Message>, _: &mut u64) -> Result<(), ActorProcessingErr> {
        self.record("closed")
    }
}

impl Room {
    fn record(&self, event: &str) -> Result<(), ActorProcessingErr> {
        let line = format!("{:?} {} {event}\n", self.cx.key(), self.cx.fence().0);
        Ok((&*self.transcript).write_all(line.as_bytes())?)
    }
}
