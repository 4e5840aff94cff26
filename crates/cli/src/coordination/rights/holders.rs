//! The holders of a lock or another primitive, printed once or after each change.
//!
//! The API returns the holders in pages. A long poll returns only the first page, and its field `more` is true if
//! further pages exist. Such a list is *incomplete*. `Cluster::holders` reads all pages, and so returns a *complete*
//! list.

use tenure_api::client::{Cluster, LONG_POLL};
use tenure_api::coordination::rights::{self, RightPosition, RightQuery};
use tenure_api::diagnostic::Diagnostic;
use tenure_api::pages::continuation;
use tenure_api::types::{Document, Holder, Right, Waiter};
use tenure_protocol::Revision;
use tenure_state::RightId;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, or_dash};
use crate::shell::retry::reconnecting;
use crate::shell::signals::until_stopped;
use crate::shell::value::cell;

/// A primitive with all its holders.
type PrimitiveWithHolders = Right<Document<Holder>>;

/// The columns of a group's members.
pub(super) const MEMBER_COLUMNS: &[&str] = &["SESSION", "FENCE", "VALUE"];

/// The columns of any primitive's holders and waiters.
pub(super) const ALL_COLUMNS: &[&str] = &["SESSION", "FENCE", "VALUE", "PROCESS"];

/// Prints the holders. In a table, the waiters follow them.
pub(super) fn print(primitive: &PrimitiveWithHolders, columns: &[&str], output: &Output) {
    match output.format() {
        Format::Json => output.json(primitive),
        Format::Jsonl => primitive.holders.iter().for_each(|holder| output.json(holder)),
        Format::Name => primitive.holders.iter().for_each(|holder| output.line(&holder.session)),
        Format::Table | Format::Wide => {
            let row = |holder: &Document<Holder>| {
                let value = cell(holder.value.as_deref(), holder.value_encoding.as_ref());
                vec![holder.session.clone(), holder.fence.to_string(), value, or_dash(holder.process.as_ref())]
            };
            let waiting = |waiter: &Waiter| {
                vec![waiter.session.clone(), "waiting".into(), "-".into(), or_dash(waiter.process.as_ref())]
            };
            let mut rows =
                Vec::from_iter(primitive.holders.iter().map(row).chain(primitive.waiters.iter().map(waiting)));
            rows.iter_mut().for_each(|row| row.truncate(columns.len()));
            output.table(columns, &rows);
            if primitive.waiting > 0 {
                output.note(format!("waiting clients: {}", primitive.waiting));
            }
        }
    }
}

/// Prints the holders now and whenever they change, until the user interrupts it or closes the pipe.
pub(super) async fn watch(id: &RightId, columns: &[&str], frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    until_stopped(follow(id, columns, frame)).await
}

async fn follow(id: &RightId, columns: &[&str], frame: &CommandFrame) -> Result<!, Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let mut primitive = cluster.holders(id).await?;
    loop {
        output.watched(&primitive, |primitive, output| print(primitive, columns, output));
        primitive = next_holders(id, &primitive, &cluster, frame).await?;
    }
}

/// Waits until the holders or their values differ from those in `shown`. The revision does not decide this: a new
/// waiter changes only the revision, and a rebuilt cluster may have other holders at the same revision.
async fn next_holders(
    id: &RightId,
    shown: &PrimitiveWithHolders,
    cluster: &Cluster,
    frame: &CommandFrame,
) -> Result<PrimitiveWithHolders, Diagnostic> {
    let mut revision = shown.revision;
    loop {
        let primitive = reconnecting(frame.timeout, &frame.output, || poll(id, shown, revision, cluster)).await?;
        // `poll` returns an incomplete list only if nothing has changed, so such a list is not compared.
        if primitive.next.is_none() && !holders_of(&primitive).eq(holders_of(shown)) {
            return Ok(primitive);
        }
        revision = primitive.revision;
    }
}

/// Waits for one [`LONG_POLL`] at most for a change after `revision`. Reads the remaining pages only if the revision or
/// the first page has changed. So an incomplete list means that the holders are still those in `shown`.
async fn poll(
    id: &RightId,
    shown: &PrimitiveWithHolders,
    revision: u64,
    cluster: &Cluster,
) -> Result<PrimitiveWithHolders, Diagnostic> {
    let (after, wait) = (Some(RightPosition::Revision(Revision(revision))), Some(LONG_POLL));
    let query = RightQuery { after, wait, waiters: true, ..RightQuery::default() };
    let page = cluster.poll(rights::GET.rows().request(id, &query), LONG_POLL).await?;
    let is_unchanged = page.revision == revision && holders_of(&page).eq(holders_of(shown).take(page.holders.len()));
    let is_partial = continuation(page.next.as_deref(), page.more)?.is_some();
    if is_partial && !is_unchanged { cluster.holders(id).await } else { Ok(page) }
}

/// Returns the holders for a comparison. A holder's process is read separately, and is missing if its session has just
/// ended, so it does not count.
fn holders_of(primitive: &PrimitiveWithHolders) -> impl Iterator<Item = Holder> {
    primitive.holders.iter().map(|holder| Holder { process: None, ..Holder::clone(holder) })
}
