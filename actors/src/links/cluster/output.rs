//! The output of attempts, from the node that has it to the node that a client has asked.
//!
//! Each part has a connection of its own to the port for links. So every node can be reached, also one without HTTP, and
//! output takes no room on a link.
//!
//! 1. The caller sends four bytes that announce the request. With a secret, a TLS handshake follows.
//! 2. Both sides send a hello, and judge that of the other side as for a link.
//! 3. The caller sends its question, with a [`LogView`] if it has announced one, and gets the next part as soon as there is one.
//!
//! # Invariants
//!
//! * Only members get an answer. A worker that has joined with a token shows its output, and reads that of no other node.
//! * A node holds at most [`ANSWERS_MAX`] questions, each for a limited time.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use platform::partition;
use protocol::version::Version;
use protocol::{Attempt, NodeId};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::hello::{self, Answer, Hello};
use super::hello_stream::HelloStream;
use super::{Shared, Stream, stream};
use crate::links::{Refusal, Role};

/// A request for the next part of an attempt's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputQuestion {
    /// The attempt.
    pub attempt: Attempt,
    /// The position in its output, in bytes.
    pub offset: u64,
    /// The longest time to wait for output.
    pub wait: Duration,
}

/// The selection from a log to which an [`OutputQuestion`] refers. The default is the whole log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogView {
    /// Only this stream of a command, with positions of its own.
    pub stream: Option<Stream>,
    /// The part begins at most so many bytes before the present end.
    pub tail_bytes: Option<u64>,
}

impl LogView {
    /// The cluster version from which all nodes understand other views than the default.
    pub const SINCE: Version = Version::V9;

    /// Creates a view.
    #[must_use]
    pub fn new(stream: Option<Stream>, tail_bytes: Option<u64>) -> Self {
        Self { stream, tail_bytes }
    }

    /// Returns the position at which the view begins, in a log that ends at `end`.
    #[must_use]
    pub fn start(self, end: u64) -> u64 {
        end.saturating_sub(self.tail_bytes.unwrap_or(end))
    }
}

/// A part of the output of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputPart {
    /// The position of the first byte. It is later than the requested one if earlier output was removed.
    pub offset: u64,
    /// The output. It is empty if there is none yet.
    pub bytes: Bytes,
    /// True if the attempt has ended, and nothing follows.
    pub is_last: bool,
}

/// The exchange of output with other nodes.
#[derive(Clone)]
pub struct Output(pub(super) Arc<Shared>);

/// The state of the exchange in one process.
pub(super) struct Exchange {
    source: OnceLock<Source>,
    answers: Arc<Semaphore>,
    /// The other node closes connections if too many from one address are in their handshake.
    handshakes: Semaphore,
}

type Source = Box<dyn Fn(OutputQuestion, LogView) -> Pin<Box<dyn Future<Output = OutputPart> + Send>> + Send + Sync>;

impl Default for Exchange {
    fn default() -> Self {
        let (answers, handshakes) = (Arc::new(Semaphore::new(ANSWERS_MAX)), Semaphore::new(HANDSHAKES_MAX));
        Self { source: OnceLock::new(), answers, handshakes }
    }
}

impl Exchange {
    /// Returns the permit to serve one more caller.
    pub(super) fn place(&self) -> Option<OwnedSemaphorePermit> {
        self.answers.clone().try_acquire_owned().ok()
    }
}

impl Output {
    /// Answers the questions of other nodes with this function. Only the first call counts.
    pub fn serve<F>(&self, source: impl Fn(OutputQuestion, LogView) -> F + Send + Sync + 'static)
    where
        F: Future<Output = OutputPart> + Send + 'static,
    {
        drop(self.0.output.source.set(Box::new(move |question, view| Box::pin(source(question, view)))));
    }

    /// Asks the node at this address.
    ///
    /// # Errors
    ///
    /// The reason why there is no answer, in words.
    pub async fn read(
        &self,
        node: NodeId,
        addr: SocketAddr,
        question: OutputQuestion,
        view: LogView,
    ) -> Result<OutputPart, String> {
        let has_view = view != LogView::default();
        let ask = async {
            let mut stream = self.connect(if has_view { VIEW_MAGIC } else { MAGIC }, node, addr).await?;
            hello::write(&mut stream, &question).await?;
            if has_view {
                hello::write(&mut stream, &view).await?;
            }
            stream.read_long(PART_MAX).await
        };
        within(question.wait.min(WAIT_MAX) + TIMEOUT, ask).await
    }

    /// Opens a connection that begins with these four bytes.
    pub(super) async fn connect(&self, magic: [u8; 4], expected: NodeId, addr: SocketAddr) -> io::Result<HelloStream> {
        let (shared, refused) = (&self.0, |why: Refusal| io::Error::new(io::ErrorKind::PermissionDenied, why));
        if !shared.may_dial(addr) {
            return Err(refused(Refusal::NotLoopback(addr)));
        }
        let _turn = shared.output.handshakes.acquire().await;
        let mut stream = partition::connect(addr).await?;
        stream::tune(&stream)?;
        stream.write_all(&magic).await?;
        let mut stream = HelloStream::connect(shared.tls.as_deref(), stream).await?;
        hello::write(&mut stream, &shared.hello()).await?;
        let Answer { hello: theirs, refusal } = hello::read(&mut stream).await?;
        let is_other = (theirs.node != expected).then_some(Refusal::OtherNode { expected, found: theirs.node });
        match stream.contradicts(&theirs).or(refusal).or(is_other) {
            Some(why) => Err(refused(why)),
            None => Ok(stream),
        }
    }
}

/// Waits for an answer, or returns in words why there is none.
pub(super) async fn within<T>(limit: Duration, ask: impl Future<Output = io::Result<T>>) -> Result<T, String> {
    let answer = timeout(limit, ask).await.map_err(|_| "no answer in time".to_owned())?;
    answer.map_err(|error| hello::refusal(&error).map_or_else(|| error.to_string(), |why| why.to_string()))
}

/// Exchanges hellos with a caller. Returns its stream and hello if it belongs to the cluster and has one of these roles.
pub(super) async fn greet(
    shared: &Shared,
    mut stream: TcpStream,
    readers: &[Role],
) -> io::Result<Option<(HelloStream, Hello)>> {
    stream.read_exact(&mut [0; MAGIC.len()]).await?;
    let mut stream = HelloStream::accept(shared.tls.as_deref(), stream).await?;
    let (theirs, ours): (Hello, _) = (hello::read(&mut stream).await?, shared.hello());
    let stranger =
        (!readers.contains(&theirs.role)).then(|| Refusal::Untrusted { why: "only members read output".into() });
    let untrusted = stream.contradicts(&theirs).or(stranger).or_else(|| shared.refuse_role(&theirs));
    let refusal = untrusted.or_else(|| ours.refusal(&theirs, &shared.cookie));
    let is_accepted = refusal.is_none();
    hello::write(&mut stream, &Answer { hello: ours, refusal }).await?;
    Ok(is_accepted.then_some((stream, theirs)))
}

/// Reads the question of another node. The answer gets a task of its own, because it may take longer than a hello.
pub(super) async fn accept(shared: &Shared, stream: TcpStream, magic: [u8; 4]) -> io::Result<()> {
    let Some((mut stream, _)) = greet(shared, stream, &[Role::Node]).await? else { return Ok(()) };
    let question: OutputQuestion = hello::read(&mut stream).await?;
    let view: LogView = if magic == VIEW_MAGIC { hello::read(&mut stream).await? } else { LogView::default() };
    let (Some(source), Some(place)) = (shared.output.source.get(), shared.output.place()) else { return Ok(()) };
    let part = source(OutputQuestion { wait: question.wait.min(WAIT_MAX), ..question }, view);
    shared.spawn(async move {
        let part = part.await;
        // If the caller has left, the answer is not needed.
        let _ = timeout(TIMEOUT, stream.write_long(&part, PART_MAX)).await;
        drop(place);
    });
    Ok(())
}

/// The first bytes of a request for output.
pub(super) const MAGIC: [u8; 4] = *b"TENO";

/// The same for a request with a [`LogView`].
pub(super) const VIEW_MAGIC: [u8; 4] = *b"TENV";

/// The longest encoded part, in bytes.
pub(super) const PART_MAX: usize = 1 << 20;

/// Maximum number of questions that wait for their answer.
const ANSWERS_MAX: usize = 1_024;

/// Maximum number of connections that this process opens at the same time.
const HANDSHAKES_MAX: usize = 4;

/// The longest wait of one question.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Time limit for an answer, in addition to its wait.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
