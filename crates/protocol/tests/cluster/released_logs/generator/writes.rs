//! Writes and claims with idempotency keys.

use tenure_protocol::types::Revision;
use tenure_state::*;

use super::Generator;
use crate::released_logs::draws;

impl Generator<'_> {
    /// Sends a write with a new idempotency key. It may then repeat the write, or use the key for another one.
    pub(super) fn write_with_key(&mut self) -> Option<Answer> {
        let (scope, key) = (self.dice.pick(&["", draws::NAMES[0]]), self.log.len().to_string());
        let mut request = Idempotent::new(scope.into(), key.into(), self.idempotent_write());
        // The first revision is below the floor as soon as a key has been forgotten.
        let now = self.state.revision();
        request.since = self.dice.pick(&[None, Some(now), Some(now), Some(Revision(0))]);
        let answer = self.request(Operation::Idempotent(Box::new(request.clone())))?;
        if let Answer::Claimed(Claimed { claim, .. }) = answer {
            let (right, session) = (lock(), self.client.0);
            match self.dice.between(0, 3) {
                0..=1 => self.request(Operation::Withdraw { right, session, claim }),
                2 => self.request(Operation::Right(RightOperation::Release { right, session, claim })),
                _ => None,
            };
        }
        match self.dice.between(0, 3) {
            0..=1 => return Some(answer),
            2 => request.write = self.idempotent_write(),
            _ => {}
        }
        self.request(Operation::Idempotent(Box::new(request)))
    }

    fn idempotent_write(&mut self) -> IdempotentWrite {
        let (key, session) = (draws::name(&mut self.dice), self.client.0);
        match self.dice.between(0, 5) {
            0..=1 => IdempotentWrite::Put(Put::new(key, "v")),
            2 => IdempotentWrite::Delete(Delete { key, expect: Expect::Any }),
            3 => {
                let then = vec![KeyOperation::Get(key.clone()), KeyOperation::Put(Put::new(key, "w"))];
                IdempotentWrite::Transact(Transaction { then, ..Transaction::default() })
            }
            _ => {
                let claim = Claim { right: lock(), session, mode: Mode::Exclusive, value: "".into(), wait: true };
                IdempotentWrite::Right(RightOperation::Claim(claim))
            }
        }
    }
}

/// Returns the only lock of a log.
fn lock() -> RightId {
    RightId::new(RightKind::Lock, draws::NAMES[1])
}
