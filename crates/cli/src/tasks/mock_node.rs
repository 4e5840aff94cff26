//! A node for tests, which responds to each request as the test says.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

/// An HTTP server on a free port. Its calls block.
pub(crate) struct MockNode(TcpListener);

impl MockNode {
    pub(crate) fn bind() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").unwrap())
    }

    pub(crate) fn address(&self) -> String {
        self.0.local_addr().unwrap().to_string()
    }

    /// Waits for the next request, which must end with `end`.
    pub(crate) fn receive(&self, end: &str) -> MockRequest {
        let (mut stream, _) = self.0.accept().unwrap();
        let (mut request, mut part) = (Vec::new(), [0; 4096]);
        while !request.ends_with(end.as_bytes()) {
            let read = stream.read(&mut part).unwrap();
            assert!(read > 0, "the request does not end with {end}");
            request.extend_from_slice(&part[..read]);
        }
        MockRequest(stream)
    }
}

/// A request that waits for its response.
pub(crate) struct MockRequest(TcpStream);

impl MockRequest {
    /// Sends a JSON body with a status like `200 OK`, and closes the connection.
    pub(crate) fn answer(mut self, status: &str, body: &str) {
        let headers = format!("content-type: application/json\r\ncontent-length: {}\r\nconnection: close", body.len());
        let answer = format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}");
        self.0.write_all(answer.as_bytes()).unwrap();
    }
}
