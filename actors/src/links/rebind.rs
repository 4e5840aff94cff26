//! Retries for binding a port that was closed a moment ago, by a search for free ports or by a node that has stopped.
//!
//! Another thread of the application may be starting a child process at that moment. The child has a copy of each
//! socket until it runs its program, and so keeps the port in use.

use std::error::Error;
use std::time::Duration;
use std::{io, iter, thread};

/// Repeats `bind` while its address is in use. Blocks the thread meanwhile, for about half a second at most.
///
/// # Errors
///
/// The last error of `bind`.
pub fn retry_while_in_use<T, E: Error + 'static>(mut bind: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    for _ in 0..RETRIES {
        match bind() {
            Err(error) if is_in_use(&error) => thread::sleep(PAUSE),
            result => return result,
        }
    }
    bind()
}

fn is_in_use(error: &(dyn Error + 'static)) -> bool {
    iter::successors(Some(error), |&error| error.source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::AddrInUse)
}

/// The maximum number of retries. The limit is a count and not a time, so that the total wait grows on a busy machine,
/// where the child process also takes longer to run its program.
const RETRIES: u32 = 50;

const PAUSE: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;
    use crate::links::cluster::StartError;

    #[test]
    fn a_port_is_bound_when_the_last_copy_of_its_socket_is_closed() {
        let copy = UdpSocket::bind("127.0.0.1:0").unwrap().try_clone().unwrap();
        let (addr, mut copy) = (copy.local_addr().unwrap(), Some(copy));
        let bind = || UdpSocket::bind(addr).map_err(|source| StartError::Listen { addr, source });
        retry_while_in_use(bind).unwrap_err();
        retry_while_in_use(|| bind().inspect_err(|_| drop(copy.take()))).unwrap();
    }
}
