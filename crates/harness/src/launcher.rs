//! The thread that starts all child processes.
//!
//! A child asks the kernel to be killed when its parent ends, and for the kernel the parent is the *thread* that
//! started the child. A worker thread of a runtime may end at any time, and the whole cluster would end with it. The
//! thread of this module never ends.
//!
//! # Invariants
//!
//! * Every child is started by this thread, which lives as long as the process.

use std::io;
use std::process::{Child, Command};
use std::sync::{OnceLock, mpsc};

use parking_lot::Mutex;

/// Starts a child from the thread that lives as long as this process.
pub(super) fn spawn(command: Command) -> io::Result<Child> {
    let (answer, answered) = mpsc::channel();
    request_queue().lock().send(SpawnRequest { command, answer }).expect("the thread never ends");
    answered.recv().expect("the thread answers every request")
}

/// Starts the thread, unless it runs already. The thread and its children inherit the caller's current attributes, for
/// example its network namespace.
pub(super) fn start() {
    request_queue();
}

fn request_queue() -> &'static Mutex<mpsc::Sender<SpawnRequest>> {
    static REQUEST_QUEUE: OnceLock<Mutex<mpsc::Sender<SpawnRequest>>> = OnceLock::new();
    REQUEST_QUEUE.get_or_init(|| {
        let (sender, receiver) = mpsc::channel::<SpawnRequest>();
        std::thread::Builder::new()
            .name("launcher".into())
            .spawn(move || {
                for mut request in receiver {
                    // If the caller is no longer there, the child is killed, because no other code would end it.
                    if let Err(mpsc::SendError(Ok(mut child))) = request.answer.send(request.command.spawn()) {
                        let _ = child.kill().and_then(|()| child.wait());
                    }
                }
            })
            .expect("a process that cannot start a thread cannot do anything");
        Mutex::new(sender)
    })
}

struct SpawnRequest {
    command: Command,
    answer: mpsc::Sender<io::Result<Child>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_is_not_there_is_an_error_of_the_caller() {
        assert_eq!(spawn(Command::new("/no/such/program")).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_child_outlives_the_thread_that_asked_for_it() {
        let mut command = Command::new("cat");
        command.stdin(std::process::Stdio::piped());
        let mut child =
            std::thread::spawn(move || spawn(command)).join().expect("it does not panic").expect("cat is there");
        assert!(child.try_wait().expect("it can be asked").is_none());
        drop(child.stdin.take());
        assert!(child.wait().expect("it ends").success());
    }
}
