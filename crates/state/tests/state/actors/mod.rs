//! Tests of shards and of the mailboxes of actors, at their limits. The simulator checks them under faults.

mod mailboxes;
mod shards;

use super::*;

impl World {
    fn shards(&mut self, set: &SetId, session: SessionId, action: ShardAction) -> Answer {
        self.client(Operation::Shards(ShardOperation { set: set.clone(), session, action }))
    }

    /// Opens a session, and makes it a member.
    fn join_set(&mut self, set: &SetId, count: u32, version: u32) -> SessionId {
        let session = self.register(Duration::from_mins(10));
        assert_eq!(self.shards(set, session, ShardAction::Join { count, value: "n".into(), version }), Answer::Ok);
        session
    }

    fn kill_session(&mut self, session: SessionId) {
        assert_eq!(self.client(Operation::EndSession { session, cause: ClientEnd::Killed }), Answer::Ok);
    }

    /// Checks that an image restores the state with all its indexes.
    fn assert_restorable(&self) {
        let mut restore = ImageRestorer::default();
        self.state.image().for_each(|chunk| restore.take(&chunk).unwrap());
        assert!(restore.finish().unwrap() == self.state);
    }
}
