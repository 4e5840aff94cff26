//! Golden bytes of the links: the hello, the envelopes, and the values that both sides compute.
//!
//! A *form* is the encoding of a type or value. The test compares each form with the bytes recorded in `forms.txt`, so
//! that a change that nodes of earlier releases could not read is noticed.

use std::net::Ipv4Addr;

use tenure_protocol::forms::Forms;
use tenure_protocol::{Incarnation, NodeId};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::credentials::{Question, Reply};
use super::hello::{self, Answer, Decision, Hello};
use super::hello_stream::HelloStream;
use super::{
    FileAnswer, FileQuestion, LogView, OutputPart, OutputQuestion, StoredAnswer, StoredQuestion, cookie, gateway_name,
};
use crate::links::envelope::Envelope;

#[tokio::test]
async fn forms_never_change() {
    let mut forms = Forms::open(concat!(env!("CARGO_MANIFEST_DIR"), "/src/links/forms.txt"));
    forms.check::<Hello>("Hello");
    forms.check::<Answer>("Answer");
    forms.check::<Decision>("Decision");
    forms.check::<Envelope>("Envelope");
    forms.check::<crate::router::RouterMessage>("RouterMessage");
    forms.check::<Question>("Question");
    forms.check::<Reply>("Reply");
    forms.check::<OutputQuestion>("OutputQuestion");
    forms.check::<LogView>("LogView");
    forms.check::<OutputPart>("OutputPart");
    forms.check::<StoredQuestion>("StoredQuestion");
    forms.check::<StoredAnswer>("StoredAnswer");
    forms.check::<FileQuestion>("FileQuestion");
    forms.check::<FileAnswer>("FileAnswer");
    forms.add("frame of a decision", &frame(&Decision::Leave).await);
    forms.add("cookie", cookie("photos", Some("secret")).as_bytes());
    forms.add("proof", &hello::proof("cookie", NodeId(1), 2).to_be_bytes());
    forms.add("gateway", gateway_name(NodeId(1), Incarnation(2), 3).as_bytes());
    let [bundles, application, ..] = super::gateway::groups("gateway");
    forms.add("group for bundles", bundles.as_bytes());
    forms.add("group for the application class", application.as_bytes());
    forms.finish();
}

/// Returns the bytes that a message of the hello has on a stream.
async fn frame(message: &Decision) -> Vec<u8> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let mut stream = HelloStream::Plain(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
    hello::write(&mut stream, message).await.unwrap();
    drop(stream);
    let mut bytes = Vec::new();
    listener.accept().await.unwrap().0.read_to_end(&mut bytes).await.unwrap();
    bytes
}
