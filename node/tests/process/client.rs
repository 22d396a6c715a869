//! Implements a test client from PROTOCOL.md alone. It uses no code of the crate, so it exposes
//! mistakes that a shared implementation would hide.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};

use serde_json::{Value, json};

use crate::cluster::TIMEOUT;

pub(crate) struct RawNodeClient {
    socket: TcpStream,
    requests: u64,
}

impl RawNodeClient {
    pub(crate) fn connect(port: u16) -> io::Result<RawNodeClient> {
        let socket = TcpStream::connect((crate::cluster::listen_host(), port))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_nodelay(true)?;
        Ok(RawNodeClient { socket, requests: 0 })
    }

    pub(crate) fn send_bytes(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).unwrap();
    }

    /// Sends `text` as one length-prefixed frame.
    pub(crate) fn send_text(&mut self, text: &str) {
        let length = u32::try_from(text.len()).unwrap();
        self.send_bytes(&[&length.to_be_bytes(), text.as_bytes()].concat());
    }

    pub(crate) fn finish_sending(&mut self) {
        self.socket.shutdown(Shutdown::Write).unwrap();
    }

    /// Reads the next frame and returns its payload.
    pub(crate) fn receive_text(&mut self) -> io::Result<String> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let mut payload = vec![0; usize::try_from(u32::from_be_bytes(length)).unwrap()];
        self.socket.read_exact(&mut payload)?;
        Ok(String::from_utf8(payload).unwrap())
    }

    /// Returns whether the node closed the connection without sending more data.
    pub(crate) fn is_closed(&mut self) -> bool {
        matches!(self.socket.read(&mut [0; 1]), Ok(0) | Err(_))
    }

    fn request(&mut self, body: &Value) -> io::Result<Value> {
        self.request_with_header(json!({}), body)
    }

    /// Sends a request with extra header fields and returns the body of the reply.
    pub(crate) fn request_with_header(
        &mut self,
        mut header: Value,
        body: &Value,
    ) -> io::Result<Value> {
        self.requests += 1;
        header["id"] = self.requests.into();
        let text = json!({"v": 1, "header": header, "body": body}).to_string();
        let length = u32::try_from(text.len()).unwrap();
        self.socket.write_all(&[&length.to_be_bytes(), text.as_bytes()].concat())?;
        let reply: Value = serde_json::from_str(&self.receive_text()?).unwrap();
        assert_eq!(reply["header"]["id"], self.requests);
        Ok(reply["body"].clone())
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> Value {
        self.request(&json!({"put": {"key": key, "value": value}})).unwrap()
    }

    pub(crate) fn get(&mut self, key: &str) -> Value {
        self.request(&json!({"get": {"key": key}})).unwrap()
    }

    pub(crate) fn status(&mut self) -> io::Result<Value> {
        Ok(self.request(&json!({"status": {}}))?["status"].clone())
    }
}
