//! The durable actors that a node hosts with `--demo-actors`, for trials, benchmarks and tests.

use serde::{Deserialize, Serialize};
use tenure_sdk::actors::{ActorError, DurableActor, Turn};

/// A counter. It adds each message to its state, and replies with the sum.
#[derive(Clone, Copy, Debug)]
pub struct CounterActor;

impl DurableActor for CounterActor {
    const KIND: &'static str = "demo.counter";
    type State = i64;
    type Message = i64;
    type Reply = i64;

    async fn handle(&self, _: &mut Turn<Self>, more: i64, sum: &mut i64) -> Result<i64, ActorError> {
        *sum = sum.checked_add(more).ok_or_else(|| ActorError::new(format!("{sum} + {more} overflows the counter")))?;
        Ok(*sum)
    }
}

/// A bank account. Its state is the balance, and each reply is the balance after the turn.
#[derive(Clone, Copy, Debug)]
pub struct Account;

/// A message for an [`Account`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum AccountMessage {
    /// Changes nothing.
    Balance,
    /// Adds the amount.
    Deposit(u64),
    /// Subtracts the amount. Fails if the balance is smaller.
    Withdraw(u64),
    /// Withdraws the amount, and sends it to the account `to` in the same turn.
    Transfer { to: String, amount: u64 },
}

impl DurableActor for Account {
    const KIND: &'static str = "demo.account";
    type State = u64;
    type Message = AccountMessage;
    type Reply = u64;

    async fn handle(
        &self,
        turn: &mut Turn<Self>,
        message: AccountMessage,
        balance: &mut u64,
    ) -> Result<u64, ActorError> {
        match message {
            AccountMessage::Balance => {}
            AccountMessage::Deposit(amount) => *balance = deposit(*balance, amount)?,
            AccountMessage::Withdraw(amount) => *balance = withdraw(*balance, amount)?,
            AccountMessage::Transfer { to, amount } => {
                // The order does not matter: if the withdrawal fails, the turn sends nothing.
                turn.send::<Self>(to, AccountMessage::Deposit(amount));
                *balance = withdraw(*balance, amount)?;
            }
        }
        Ok(*balance)
    }
}

fn deposit(balance: u64, amount: u64) -> Result<u64, ActorError> {
    balance.checked_add(amount).ok_or_else(|| ActorError::new(format!("{balance} + {amount} overflows the balance")))
}

fn withdraw(balance: u64, amount: u64) -> Result<u64, ActorError> {
    let refusal =
        || ActorError::new(format!("insufficient funds: cannot withdraw {amount} from a balance of {balance}"));
    balance.checked_sub(amount).ok_or_else(refusal)
}
