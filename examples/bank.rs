//! A bank of durable actors: each transfer happens once, although the master is killed in the middle of them.
//!
//! ```text
//! cargo run --example bank
//! ```

use std::time::Duration;

use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tenure::actor::{CallError, Turn};
use tenure::prelude::*;
use tenure::testing::TestCluster;

struct Account;

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("insufficient funds")]
struct InsufficientFunds {
    balance: u64,
}

#[tenure::actor]
impl Account {
    const KIND: &str = "account";
    type State = u64;

    pub fn balance(&self, balance: &u64) -> u64 {
        *balance
    }

    pub fn deposit(&self, balance: &mut u64, amount: u64) {
        *balance += amount;
    }

    /// The deposit and the new balance are recorded together, or neither is.
    pub fn transfer(
        &self,
        turn: &mut Turn<Self>,
        balance: &mut u64,
        to: String,
        amount: u64,
    ) -> Result<(), InsufficientFunds> {
        *balance = balance.checked_sub(amount).ok_or(InsufficientFunds { balance: *balance })?;
        turn.to::<Self>(to).deposit(amount);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = TestCluster::builder().profile(Profile::LAN).actor(Account).start().await?;
    let master = cluster.master().await;
    let client = cluster.client((master + 1) % 3).timeout(Duration::from_secs(60));
    let (customer, shop) = (|number| client.to::<Account>(format!("customer/{number}")), client.to::<Account>("shop"));
    let pay = |number, amount| customer(number).transfer("shop".into(), amount).into_future();

    for number in 0..10 {
        customer(number).deposit(100).await?;
    }
    let rejected = pay(0, 101).await.expect_err("it is too much");
    assert_eq!(rejected, CallError::Rejected(InsufficientFunds { balance: 100 }));
    println!("paying 101 of 100: {rejected}");

    let mut payments =
        futures_util::stream::iter(0..200).map(|count| pay(count % 10, 3)).buffer_unordered(20).enumerate();
    while let Some((count, paid)) = payments.next().await {
        paid?;
        if count == 100 {
            cluster.kill(master);
        }
    }

    for number in 0..10 {
        assert_eq!(customer(number).balance().await?, 40);
    }
    // This call waits in the mailbox behind all deposits.
    assert_eq!(shop.balance().await?, 600);
    println!("after 200 payments and a kill, each customer has 40, and the shop 600");
    Ok(())
}
