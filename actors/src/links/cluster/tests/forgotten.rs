//! A test of a connection whose packets are dropped in silence.

use socket2::{SockFilter, SockRef};
use tokio::sync::mpsc;

use super::*;

#[tokio::test]
async fn a_forgotten_connection_is_replaced_before_it_is_closed() {
    let ((a, mut inbox_a), (b, mut inbox_b)) = (start(identity(1)).await, start(identity(2)).await);
    a.replace_stalled_links(&tenure_protocol::Profile::DEV);
    // The check begins without a target, so the first target must wake it.
    tokio::task::yield_now().await;
    let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    a.set_targets(vec![DialTarget { addr: proxy.local_addr().unwrap(), node: None }]);
    let (accepted, mut connections) = mpsc::unbounded_channel();
    let (dialler, destination) = (a.clone(), b.address());
    tokio::spawn(async move {
        while let Ok((mut near, _)) = proxy.accept().await {
            let _ = accepted.send((SockRef::from(&near).try_clone().unwrap(), dialler.peers()));
            let mut far = TcpStream::connect(destination).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    let old = up(&mut inbox_a).await;

    // This filter consists of the instruction "return 0", so the kernel discards each packet before TCP sees it.
    let (first, _) = connections.recv().await.unwrap();
    first.attach_filter(&[SockFilter::new(0x06, 0, 0, 0)]).unwrap();
    a.send(NodeId(2), MessageClass::Data, "lost".into()).unwrap();

    assert_eq!(down(&mut inbox_a).await, (old, Closed::Stalled));
    let (_, linked_at_second_dial) = connections.recv().await.unwrap();
    assert_eq!(linked_at_second_dial, [old]);
    up(&mut inbox_a).await;
    a.send(NodeId(2), MessageClass::Data, "arrives".into()).unwrap();
    assert_eq!(message(&mut inbox_b).await, "arrives");
}
