//! The durable actors of the simulation: the accounts of a bank.
//!
//! A message is a line of text, such as `17 transfer b 5`. It begins with a unique number, and so does its result.
//!
//! | message | turn |
//! |---|---|
//! | `balance` | changes nothing |
//! | `transfer KEY AMOUNT` | sends `deposit AMOUNT` to that account, or is rejected without funds |
//! | `remind MS`, `cancel`, `cancel-all` | sets or cancels the timer, which sends `ring` |
//! | `task` | submits a task |
//! | `ask KEY MESSAGE`, `await` | sends the message or submits a task, and gets the response with `origin` |
//! | `origin` | replies with the origin of this message |
//! | `filler` | takes no time |
//! | `slow` | takes half a second |
//! | `fail` | always fails |
//! | `misdirect` | has effects of every kind, of which the cluster refuses the last |
//! | `poison` | ends the host |

use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::hosting::{BatchRun, Handled};
use tenure_state::{
    ActorFailure, ActorId, ActorRetry, AwaitedOutcome, MessageOrigin, SetPurpose, TaskSpec, TurnEffect,
};

use super::set_of;
use crate::host::KINDS;

/// The state of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Account {
    pub balance: u64,
    /// The number of turns that have changed the state.
    pub changes: u64,
}

impl Account {
    pub fn of(stored: Option<&Bytes>) -> Self {
        match stored.and_then(|stored| text(stored).split_once(' ')) {
            Some((balance, changes)) => Self { balance: number(balance), changes: number(changes) },
            None => Self { balance: OPENING_BALANCE, changes: 0 },
        }
    }
}

/// Returns the policy of a version of the code.
pub fn retry_of(version: u32) -> ActorRetry {
    if version == NEW_CODE {
        ActorRetry::tries(NEW_TRIES).backoff(Duration::ZERO, Duration::ZERO)
    } else {
        ActorRetry::DEFAULT
    }
}

/// Handles the next message of a run.
pub fn take_turn(run: &mut BatchRun) {
    let next = run.message().expect("the run is not complete");
    run.record(run.state().and_then(|state| handle(state.map(|(value, _)| value), &next.body, &next.origin)));
}

/// Handles one message.
pub fn handle(stored: Option<&Bytes>, message: &Bytes, origin: &MessageOrigin) -> Result<Handled, ActorFailure> {
    let Account { balance, changes } = Account::of(stored);
    let (token, _) = text(message).split_once(' ').expect("a message begins with its number");
    let body = |rest: &str| Bytes::from(format!("{token} {rest}"));
    let failure = |why: &str| Err(ActorFailure::Failed(format!("{token} {why}")));
    let reply = |text: &str| Ok(Handled { reply: body(text), state: stored.cloned(), effects: vec![] });
    let pay = |to: &str, amount: &str| TurnEffect::Send(account(to), body(&format!("deposit {amount}")));
    let remind = |ms| TurnEffect::SetTimer { name: TIMER.into(), after: Duration::from_millis(ms), body: body("ring") };
    let task = || TurnEffect::Submit(Box::new(TaskSpec::new(KINDS[0], "")));
    let (balance, effects) = match words(message)[..] {
        ["balance" | "filler"] => return reply(&balance.to_string()),
        ["origin"] => return reply(&origin_in_words(origin)),
        ["ask", to, ref rest @ ..] => {
            (balance, vec![TurnEffect::Send(account(to), body(&rest.join(" "))), TurnEffect::Await(body("origin"))])
        }
        ["await"] => (balance, vec![task(), TurnEffect::Await(body("origin"))]),
        ["fail"] => return failure("it always fails"),
        ["transfer", _, amount] if number(amount) > balance => {
            return Err(ActorFailure::Rejected { text: format!("{token} no funds"), reason: body(amount) });
        }
        ["transfer", to, amount] => (balance - number(amount), vec![pay(to, amount)]),
        ["deposit", amount] => (balance + number(amount), vec![]),
        ["remind", ms] => (balance, vec![remind(number(ms))]),
        ["cancel"] => (balance, vec![TurnEffect::CancelTimer(TIMER.into())]),
        ["cancel-all"] => (balance, vec![TurnEffect::CancelTimers]),
        ["task"] => (balance, vec![task()]),
        ["misdirect"] => (0, vec![task(), remind(10), pay(ACCOUNTS[1], "1"), pay("", "1")]),
        ["ring" | "slow"] => (balance, vec![]),
        _ => return failure("unknown message"),
    };
    let state = Some(format!("{balance} {}", changes + 1).into());
    Ok(Handled { reply: body(&balance.to_string()), state, effects })
}

pub fn origin_in_words(origin: &MessageOrigin) -> String {
    match origin {
        MessageOrigin::Client => "a client".into(),
        MessageOrigin::Actor => "an actor".into(),
        MessageOrigin::Answer(answered) => match &**answered {
            AwaitedOutcome::Value(value) => format!("the answer `{}`", value.escape_ascii()),
            AwaitedOutcome::ActorFailed(ActorFailure::Rejected { .. }) => "a rejection".into(),
            _ => "a failure".into(),
        },
    }
}

/// Returns the address of an account.
pub fn account(key: &str) -> ActorId {
    ActorId { kind: set_of(SetPurpose::Actors), key: key.into() }
}

/// Returns the money that a message carries.
pub fn money_in(message: &[u8]) -> u64 {
    if let ["deposit", amount] = words(message)[..] { number(amount) } else { 0 }
}

/// Returns the words of a message or a result, without its number.
pub fn words(body: &[u8]) -> Vec<&str> {
    text(body).split(' ').skip(1).collect()
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).expect("the bank writes text")
}

fn number(word: &str) -> u64 {
    word.parse().expect("a number")
}

/// The two versions of the code, and the number of tries that the new one gives to messages and calls.
pub const OLD_CODE: u32 = 0;
pub const NEW_CODE: u32 = 1;
pub const NEW_TRIES: u32 = 3;

/// The accounts between which money moves.
pub const ACCOUNTS: [&str; 5] = ["a", "b", "d", "e", "f"];

/// An account without transfers, which an operator removes from time to time.
pub const SPARE: &str = "spare";

/// The balance of an account without a stored state.
pub const OPENING_BALANCE: u64 = 100;

/// The name of the only timer of an account.
const TIMER: &str = "reminder";
