//! A fan-out with a join: a task counts the words of each page in a child, sleeps, and tries the failed pages again. It
//! holds no slot while it waits, so one slot is enough for all.
//!
//! ```text
//! cargo run --example fan_out
//! ```

use std::time::Duration;

use tenure::prelude::*;

const PAGES: [&str; 4] = ["call me Ishmael", "some years ago", "never mind how long precisely", "having little money"];

/// The child. The mirror lacks page 2.
#[task]
async fn count_words(server: String, page: usize) -> Result<usize, TaskError> {
    if server == "mirror" && page == 2 {
        return Err(TaskError::fatal("the mirror lacks this page"));
    }
    Ok(PAGES[page].split(' ').count())
}

/// The parent. Each wait ends its attempt. The next one starts from the top, and finished steps return immediately.
#[task]
async fn count_book(cx: &TaskCx, pages: usize) -> Result<usize, TaskError> {
    let inputs = (0..pages).map(|page| ("mirror".to_owned(), page)).collect::<Vec<_>>();
    let outcomes = cx.map::<count_words>("count", inputs).options(|child| child.retries(1)).await?;

    let mut sum = 0;
    for (page, outcome) in outcomes.into_iter().enumerate() {
        sum += match outcome {
            Ok(words) => words,
            Err(_) => {
                // A name occurs once in a task, so the steps of a loop have numbers.
                cx.sleep(format!("pause {page}"), Duration::from_millis(200)).await?;
                cx.call::<count_words>(format!("recount {page}"), ("origin".to_owned(), page)).await?
            }
        };
    }

    // The join. The counter changes together with the stored step, so exactly once.
    cx.step("publish", |step| async {
        step.effects().add("books", 1)?;
        Ok(sum)
    })
    .await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::builder("fan-out").ephemeral().slots(1).task::<count_book>().task::<count_words>().start().await?;
    node.ready().await;
    let client = node.client();

    let book = client.submit::<count_book>(PAGES.len()).await?;
    let words = book.result().await?;
    println!("the book has {words} words");
    assert_eq!((words, client.counter("books").get().await?), (14, 1));

    let steps = client.steps(book.id()).await?;
    for step in &steps {
        match step.counts {
            Some(children) => println!("{}: {} done, {} failed", step.name, children.done, children.failed),
            None => println!("{}", step.name),
        }
    }
    let names: Vec<&str> = steps.iter().map(|step| step.name.as_str()).collect();
    assert_eq!(names, ["count", "pause 2", "recount 2", "publish"]);

    node.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
