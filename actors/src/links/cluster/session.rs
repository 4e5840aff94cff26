//! The session of ractor_cluster that carries one link.
//!
//! ractor_cluster is the library that carries our messages between processes. Its *session* is the actor that serves
//! one connection, and is unrelated to Tenure's sessions. We need only one remote actor on each side: the *gateway*,
//! which receives the frames of all peers. The session represents the peer's gateway by a local actor, its *mirror*.
//!
//! By default, a session exports every serializable actor and every process group of the process as soon as it is
//! authenticated, and the library has no option against that. This file prevents it by interrupting the handshake:
//!
//! 1. Our own *hello* has identified both sides. `LinkSession::open` then starts the library's [`NodeSession`], wrapped
//!    in a [`PrivateSession`], and a `Registrar`, the actor to which the session reports.
//! 2. During the authentication, the session asks whether another connection exists (`CheckSession`). The registrar
//!    says no.
//! 3. The session reports that it is authenticated, and asks again, just before it would export everything. The
//!    registrar never responds to this second request, and notifies `authenticated` instead.
//! 4. `PrivateSession::handle` cancels the step that waits for the response, and has the session announce only the
//!    gateway. That step would also have started the session's pings, so the monitor of the link sends its own.
//! 5. When the peer's announcement has created the mirror, the link is up (`look_for_mirror`).
//!
//! The registrar takes the place of the library's `NodeServer`, which normally accepts connections and starts their
//! sessions. We do not run one, for three reasons. Its listener cannot be turned off and would accept connections
//! without a hello. It chooses between sessions by name, so a half-open session can block its successor, although the
//! hello has already decided which link stays. And its single mailbox delays handshakes.
//!
//! # Invariants
//!
//! * A peer can write only to the gateway, because a session refuses messages for actors that it has not announced.
//! * The cost of a session does not depend on the number of actors in the process.

use std::sync::Arc;
use std::time::Duration;

use ractor::pg::{self, GroupChangeMessage};
use ractor::registry::PidLifecycleEvent;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, RpcReplyPort, SpawnErr, SupervisionEvent};
use ractor_cluster::node::{NodeConnectionMode, SessionCheckReply};
use ractor_cluster::{NetworkStream, NodeServerMessage, NodeSession, NodeSessionMessage};
use tenure_protocol::version::Version;
use tokio::sync::Notify;

use super::gateway::{self, PeerGateway};
use super::stream::{StreamEnd, StreamGuard};
use crate::fatal::Fatal;
use crate::links::link::Link;

/// A running session.
pub(super) struct LinkSession {
    session: ActorRef<NodeSessionMessage>,
    registrar: ActorRef<NodeServerMessage>,
}

/// The arguments for opening a session.
pub(super) struct SessionArguments<'a> {
    pub link: &'a Arc<Link>,
    /// The wrapper of the socket, through which the connection can be closed at any time.
    pub guard: &'a Arc<StreamGuard>,
    pub fatal: Fatal,
    pub our_gateway: ActorCell,
    pub our_name: String,
    pub peer: &'a Arc<PeerGateway>,
    /// The string that both sides must share to pass the authentication of ractor_cluster.
    pub cookie: &'a str,
    pub is_dialled_by_us: bool,
}

/// A [`NodeSession`] that announces only the gateway.
struct PrivateSession {
    inner: NodeSession,
    /// Notified by the registrar when the session has been authenticated.
    authenticated: Arc<Notify>,
    our_gateway: ActorCell,
    our_name: String,
    peer: Arc<PeerGateway>,
    link: Arc<Link>,
    fatal: Fatal,
}

/// Takes the place of a `NodeServer` for one session: responds to its requests and notices its end.
struct Registrar {
    authenticated: Arc<Notify>,
    guard: Arc<StreamGuard>,
    peer: Arc<PeerGateway>,
}

/// The progress of a session, as its registrar sees it.
enum Handshake {
    Running,
    Authenticated,
    /// The session has made the request to which the registrar never responds. Its reply port is kept, because dropping
    /// the port would let the session continue, just as a response would.
    Unanswered {
        _port: RpcReplyPort<SessionCheckReply>,
    },
}

type SessionOutcome<T = ()> = Result<T, ActorProcessingErr>;

type SessionState = <NodeSession as Actor>::State;

impl LinkSession {
    pub(super) async fn open(opening: SessionArguments<'_>, stream: NetworkStream) -> Result<Self, SpawnErr> {
        let SessionArguments { link, guard, fatal, our_gateway, our_name, peer, cookie, is_dialled_by_us } = opening;
        let (authenticated, link, peer) = (Arc::new(Notify::new()), link.clone(), peer.clone());
        let registrar = Registrar { authenticated: authenticated.clone(), guard: guard.clone(), peer: peer.clone() };
        let (registrar, _) = Actor::spawn(None, registrar, ()).await?;
        let is_server = !is_dialled_by_us;
        let inner = node_session(link.peer.generation, is_server, cookie, &registrar, our_name.clone());
        let session = PrivateSession { inner, authenticated, our_gateway, our_name, peer, link, fatal };
        match Actor::spawn_linked(None, session, stream, registrar.get_cell()).await {
            Ok((session, _)) => Ok(Self { session, registrar }),
            Err(error) => {
                registrar.stop(None);
                Err(error)
            }
        }
    }

    /// Ends the session and waits until its tasks have released the socket.
    pub(super) async fn stop(self) {
        if self.session.stop_and_wait(None, Some(STOP_DEADLINE)).await.is_err() {
            self.session.kill();
        }
        self.registrar.stop(None);
    }
}

impl PrivateSession {
    /// Has the session tell its peer about the gateway, with the events by which ractor reports new actors and groups.
    async fn announce_gateway(
        &self,
        myself: &ActorRef<NodeSessionMessage>,
        state: &mut SessionState,
    ) -> SessionOutcome {
        let spawn = SupervisionEvent::PidLifecycleEvent(PidLifecycleEvent::Spawn(self.our_gateway.clone()));
        self.inner.handle_supervisor_evt(myself.clone(), spawn, state).await?;
        for group in gateway::groups(&self.our_name) {
            let join = GroupChangeMessage::Join(pg::DEFAULT_SCOPE.into(), group, vec![self.our_gateway.clone()]);
            self.inner
                .handle_supervisor_evt(myself.clone(), SupervisionEvent::ProcessGroupChanged(join), state)
                .await?;
        }
        Ok(())
    }

    /// Brings the link up (`raise`) if the session has created the mirror of the peer's gateway.
    fn look_for_mirror(&self, myself: &ActorRef<NodeSessionMessage>) {
        // The mirror is the session's only child with a remote id.
        let Some(mirror) = myself.get_children().into_iter().find(|child| !child.get_id().is_local()) else { return };
        self.peer.mirror.get_or_init(|| mirror);
        self.fatal.catch("the start of a link", || self.link.raise());
        // An unsupported release counts the link as up only after our first envelope. Before that, it would send no
        // request, and so never learn why it is refused.
        if self.peer.speaks() < Version::FLOOR {
            self.link.nudge();
        }
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for PrivateSession {
    type Msg = NodeSessionMessage;
    type State = SessionState;
    type Arguments = NetworkStream;

    async fn pre_start(&self, myself: ActorRef<Self::Msg>, stream: NetworkStream) -> SessionOutcome<SessionState> {
        self.inner.pre_start(myself, stream).await
    }

    async fn post_stop(&self, myself: ActorRef<Self::Msg>, state: &mut SessionState) -> SessionOutcome {
        self.inner.post_stop(myself, state).await
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: Self::Msg,
        state: &mut SessionState,
    ) -> SessionOutcome {
        // Once the mirror exists, the handshake is complete. Until then, the `select!` below cancels the step that
        // waits for the registrar as soon as the session is authenticated.
        if self.peer.mirror.get().is_some() {
            return self.inner.handle(myself, message, state).await;
        }
        let is_authenticated = tokio::select! {
            biased;
            () = self.authenticated.notified() => true,
            handled = self.inner.handle(myself.clone(), message, state) => handled.map(|()| false)?,
        };
        if is_authenticated {
            return self.announce_gateway(&myself, state).await;
        }
        self.look_for_mirror(&myself);
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut SessionState,
    ) -> SessionOutcome {
        self.inner.handle_supervisor_evt(myself, event, state).await
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Registrar {
    type Msg = NodeServerMessage;
    type State = Handshake;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Self::Msg>, _: ()) -> SessionOutcome<Handshake> {
        Ok(Handshake::Running)
    }

    async fn handle(&self, _: ActorRef<Self::Msg>, message: Self::Msg, handshake: &mut Handshake) -> SessionOutcome {
        match message {
            // Step 2 in the module comment.
            NodeServerMessage::CheckSession { reply, .. } if matches!(handshake, Handshake::Running) => {
                let _ = reply.send(SessionCheckReply::NoOtherConnection);
            }
            // Step 3: the request after the authentication stays unanswered.
            NodeServerMessage::CheckSession { reply, .. } => *handshake = Handshake::Unanswered { _port: reply },
            NodeServerMessage::ConnectionAuthenticated(_) => {
                *handshake = Handshake::Authenticated;
                self.authenticated.notify_one();
            }
            // The session must be with the process that sent the hello.
            NodeServerMessage::UpdateSession { name, .. } if name.name != self.peer.name => {
                self.guard.end(StreamEnd::Session);
            }
            _ => {}
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        _: &mut Handshake,
    ) -> SessionOutcome {
        if matches!(event, SupervisionEvent::ActorTerminated(..) | SupervisionEvent::ActorFailed(..)) {
            self.guard.end(StreamEnd::Session);
        }
        Ok(())
    }
}

/// Creates the session for the link with this generation. ractor_cluster does not export the type of a node name, so a
/// value of that type is taken from a dummy message that contains one.
fn node_session(
    generation: u64,
    is_server: bool,
    cookie: &str,
    registrar: &ActorRef<NodeServerMessage>,
    own_name: String,
) -> NodeSession {
    let carrier = NodeServerMessage::UpdateSession { actor_id: registrar.get_id(), name: Default::default() };
    let NodeServerMessage::UpdateSession { mut name, .. } = carrier else { unreachable!("it was just made") };
    name.connection_string = own_name.clone();
    name.name = own_name;
    // The number is a part of the mirror's id. A `NodeServer` of the application counts its sessions up from zero, so
    // we count down from the maximum to avoid equal ids.
    let number = u64::MAX - generation;
    NodeSession::new(number, is_server, cookie.into(), registrar.clone(), name, NodeConnectionMode::Isolated)
        .with_max_inbound_frame_size(MAX_FRAME)
}

/// The longest frame of ractor_cluster that is accepted, in bytes. An envelope with its header is far shorter.
const MAX_FRAME: u64 = 1024 * 1024;

/// Time after which a session that does not stop is killed.
const STOP_DEADLINE: Duration = Duration::from_secs(2);
