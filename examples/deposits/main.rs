//! A service that books deposits, with three bugs for a chaos test to find. `docs/guide/testing/faults.md` explains it.
//!
//! A client sends a line with the number of a deposit to the TCP port `PORT`, and gets `ok` when the deposit is accepted.
//! A task then books it. Each account is a file in the working directory, which stands for a database that all copies
//! of the service share.
//!
//! The environment variable `BUG` plants one of the bugs: `fence`, `idempotency` or `memory`.

use std::time::Duration;

use tenure::fenced;
use tenure::prelude::*;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Node::builder("deposits").configure_from_env().slots(32).task::<book>().start().await?;
    let listener = TcpListener::bind(format!("127.0.0.1:{}", std::env::var("PORT")?)).await?;
    let mut terminate = signal(SignalKind::terminate())?;
    loop {
        tokio::select! {
            connection = listener.accept() => drop(tokio::spawn(accept_deposit(connection?.0, node.client()))),
            _ = terminate.recv() => break,
        }
    }
    drop(listener);
    node.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

async fn accept_deposit(mut connection: TcpStream, client: Client) -> anyhow::Result<()> {
    let mut line = String::new();
    BufReader::new((&mut connection).take(32)).read_line(&mut line).await?;
    let deposit: u64 = line.trim().parse()?;
    let submit = async move { client.submit::<book>(deposit).retries(100).await };
    if has_bug("memory") {
        // Until the delay is over, only this process knows of the deposit.
        tokio::spawn(async move {
            sleep(Duration::from_millis(500)).await;
            submit.await
        });
    } else {
        submit.await?;
    }
    Ok(connection.write_all(b"ok\n").await?)
}

/// Adds a deposit to the file of its account, which has one line for each deposit.
#[task]
async fn book(cx: &TaskCx, deposit: u64) -> anyhow::Result<()> {
    let account = format!("account-{}.txt", deposit % 16);
    let guard = cx.client().lock(&account).await?;
    let file = fenced::File::open(&account, &guard)?;
    let booked = String::from_utf8(file.read()?)?;
    // An earlier attempt of this task may have booked the deposit before its node failed.
    let is_booked = booked.lines().any(|line| line == deposit.to_string());
    if !is_booked || has_bug("idempotency") {
        sleep(Duration::from_millis(300)).await; // stands for a fraud check
        let booked = format!("{booked}{deposit}\n");
        if has_bug("fence") {
            // A process that was frozen during the check no longer has the lock, and overwrites newer deposits.
            let draft = format!("{account}.{deposit}");
            std::fs::write(&draft, booked).and_then(|()| std::fs::rename(&draft, &account))?;
        } else {
            file.write(booked.as_bytes())?;
        }
    }
    guard.release().await?;
    sleep(Duration::from_millis(100)).await; // stands for sending a receipt
    Ok(())
}

fn has_bug(name: &str) -> bool {
    std::env::var("BUG").is_ok_and(|bug| bug == name)
}
