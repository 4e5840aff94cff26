//! The smallest complete program: one node, one task type, one result.
//!
//! ```text
//! cargo run --example hello
//! ```

use tenure::prelude::*;

/// The task. In a real cluster, every node registers it.
#[task]
async fn greet(cx: &TaskCx, name: String) -> Result<String, TaskError> {
    if name.is_empty() {
        return Err(TaskError::fatal("nobody to greet")); // another attempt would not help
    }
    Ok(format!("hello, {name} (attempt {})", cx.attempt()))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // With `ephemeral`, the example leaves no directory behind. With `data_dir`, no acknowledged write is lost.
    let node = Node::builder("hello").ephemeral().task::<greet>().start().await?;
    node.ready().await;

    let client = node.client();
    let handle = client.submit::<greet>("Ada".to_owned()).key("greet-ada").await?;
    println!("{} recorded", handle.id());
    println!("{}", handle.result().await?);

    // A second submission with the same key returns the same task, which does not run again.
    let again = client.submit::<greet>("Ada".to_owned()).key("greet-ada").await?;
    assert_eq!((again.id(), again.is_fresh()), (handle.id(), false));

    let refused = client.submit::<greet>(String::new()).await?.result().await;
    println!("and without a name: {}", refused.expect_err("nobody is greeted"));

    node.shutdown(std::time::Duration::from_secs(5)).await;
    Ok(())
}
