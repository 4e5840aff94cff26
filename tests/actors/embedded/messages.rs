//! The derive macro for messages, compared with the macro of ractor_cluster.

use ractor::message::SerializedMessage;
use ractor::{Message, RpcReplyPort};
use tokio::sync::oneshot;

use super::until;

#[derive(tenure::actor::Message)]
enum Ours {
    Unit,
    Tuple(String, u32),
    Named {
        bytes: Vec<u8>,
    },
    #[rpc]
    Call(u8, RpcReplyPort<u64>, u16),
}

#[derive(ractor_cluster::RactorClusterMessage)]
enum Theirs {
    Unit,
    Tuple(String, u32),
    Named {
        bytes: Vec<u8>,
    },
    #[rpc]
    Call(u8, RpcReplyPort<u64>, u16),
}

fn convert<M: Message>(message: impl Message) -> M {
    M::deserialize(message.serialize().unwrap()).unwrap()
}

fn there_and_back(message: Ours) -> Ours {
    convert(convert::<Theirs>(message))
}

#[tokio::test]
async fn both_macros_have_the_same_encoding() {
    assert!(matches!(there_and_back(Ours::Unit), Ours::Unit));
    assert!(matches!(there_and_back(Ours::Tuple("ada".into(), 7)), Ours::Tuple(name, 7) if name == "ada"));
    assert!(matches!(there_and_back(Ours::Named { bytes: vec![1, 2] }), Ours::Named { bytes } if bytes == [1, 2]));
    let (port, reply) = oneshot::channel();
    let Ours::Call(1, port, 2) = there_and_back(Ours::Call(1, port.into(), 2)) else { panic!("another message") };
    port.send(3).unwrap();
    assert_eq!(reply.await, Ok(3));
}

#[tokio::test]
async fn other_bytes_are_refused() {
    let cast = |variant: &str, args: &[u8]| {
        Ours::deserialize(SerializedMessage::Cast { variant: variant.into(), args: args.into(), metadata: None })
    };
    let SerializedMessage::Cast { args, .. } = Ours::Tuple("ada".into(), 7).serialize().unwrap() else {
        panic!("no cast")
    };
    assert!(cast("Tuple", &args).is_ok() && (0..args.len()).all(|len| cast("Tuple", &args[..len]).is_err()));
    assert!(cast("Unit", &args).is_err() && cast("Other", &[]).is_err() && cast("Named", &[0xff; 9]).is_err());
    let reply = oneshot::channel().0.into();
    let call = SerializedMessage::Call { variant: "Unit".into(), args: Vec::new(), reply, metadata: None };
    assert!(Ours::deserialize(call).is_err());
}

#[tokio::test]
async fn a_decoded_port_closes_with_the_original() {
    let (port, reply) = oneshot::channel();
    let Ours::Call(_, port, _) = convert(Ours::Call(1, port.into(), 2)) else { panic!("another message") };
    drop(reply);
    until(async || port.is_closed()).await;
}
