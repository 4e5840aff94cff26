//! A bank of durable actors: each transfer happens once, although the master is killed in the middle of them.
//!
//! ```text
//! cargo run -p tenure --example bank
//! ```

use std::time::Duration;

use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tenure::actor::{ActorError, DurableActor, Turn};
use tenure::prelude::*;
use tenure::testing::TestCluster;

struct Account;

#[derive(Serialize, Deserialize)]
enum Order {
    Deposit(u64),
    Transfer { to: String, amount: u64 },
    Balance,
}

impl DurableActor for Account {
    const KIND: &'static str = "account";
    type State = u64;
    type Message = Order;
    type Reply = u64;

    async fn handle(&self, turn: &mut Turn<Self>, order: Order, balance: &mut u64) -> Result<u64, ActorError> {
        match order {
            Order::Deposit(amount) => *balance += amount,
            Order::Transfer { to, amount } => {
                // The message and the new balance are recorded together, or neither is.
                turn.send::<Self>(to, Order::Deposit(amount));
                *balance = balance.checked_sub(amount).ok_or_else(|| ActorError::new("insufficient funds"))?;
            }
            Order::Balance => {}
        }
        Ok(*balance)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = TestCluster::builder().profile(Profile::LAN).actor(Account).start().await?;
    let master = cluster.master().await;
    let client = cluster.client((master + 1) % 3).timeout(Duration::from_secs(60));
    let (customer, shop) =
        (|number| client.actor::<Account>(format!("customer/{number}")), client.actor::<Account>("shop"));
    let pay = |number, amount| customer(number).call(Order::Transfer { to: "shop".into(), amount }).into_future();

    for number in 0..10 {
        customer(number).call(Order::Deposit(100)).await?;
    }
    println!("paying 101 of 100: {}", pay(0, 101).await.expect_err("it is too much"));

    let mut payments =
        futures_util::stream::iter(0..200).map(|count| pay(count % 10, 3)).buffer_unordered(20).enumerate();
    while let Some((count, paid)) = payments.next().await {
        paid?;
        if count == 100 {
            cluster.kill(master);
        }
    }

    for number in 0..10 {
        assert_eq!(customer(number).state().await?, Some(40));
    }
    // This call waits in the mailbox behind all deposits.
    assert_eq!(shop.call(Order::Balance).await?, 600);
    println!("after 200 payments and a kill, each customer has 40, and the shop 600");
    Ok(())
}
