//! A JSON-RPC proxy that counts requests, as a metered provider does, and delays them, as a distant one does.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::http;
use crate::wait::STEP_TIMEOUT;

/// Gets the upstream's address and a request's body, and returns the reply's body.
pub(super) type Adapter = fn(&str, &str) -> Result<String>;

#[derive(Default)]
struct State {
    adapter: Option<Adapter>,
    counts: BTreeMap<String, u32>,
    delay: Duration,
}

/// Listens on a loopback port until the process exits.
pub struct Proxy {
    pub url: String,
    state: Arc<Mutex<State>>,
}

impl Proxy {
    /// `upstream` is the `host:port` of the chain.
    pub fn start(upstream: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self { url: format!("http://{}", listener.local_addr().unwrap()), state: Arc::default() };
        let state = Arc::clone(&proxy.state);
        let upstream = upstream.to_owned();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                let upstream = upstream.clone();
                thread::spawn(move || serve(&client, &upstream, &state));
            }
        });
        proxy
    }

    pub(super) fn adapted(self, adapter: Adapter) -> Self {
        self.state.lock().unwrap().adapter = Some(adapter);
        self
    }

    /// Sets the time that is added to each round trip.
    pub fn set_delay(&self, delay: Duration) {
        self.state.lock().unwrap().delay = delay;
    }

    /// Returns the number of requests by method since the last call. Each request in a JSON-RPC batch counts.
    pub fn take_counts(&self) -> BTreeMap<String, u32> {
        std::mem::take(&mut self.state.lock().unwrap().counts)
    }
}

/// Forwards the requests of one connection, until either side fails or closes.
fn serve(mut client: &TcpStream, upstream: &str, state: &Mutex<State>) -> Result<()> {
    client.set_nodelay(true)?;
    let mut reader = BufReader::new(client);
    loop {
        let body = read_body(&mut reader)?;
        let requests = match serde_json::from_str::<Value>(&body)? {
            Value::Array(batch) => batch,
            single => vec![single],
        };
        let delay = {
            let mut state = state.lock().unwrap();
            for method in requests.iter().filter_map(|request| request["method"].as_str()) {
                *state.counts.entry(method.to_owned()).or_default() += 1;
            }
            state.delay
        };
        thread::sleep(delay);
        let adapter = state.lock().unwrap().adapter;
        let (status, body) = match adapter {
            Some(adapter) => (200, adapter(upstream, &body)?),
            None => {
                http::send(upstream, "POST /", None, &body, STEP_TIMEOUT).map(|reply| (reply.status, reply.body))?
            }
        };
        let headers = format!("content-type: application/json\r\ncontent-length: {}", body.len());
        client.write_all(format!("HTTP/1.1 {status} Status\r\n{headers}\r\n\r\n{body}").as_bytes())?;
    }
}

fn read_body(reader: &mut BufReader<&TcpStream>) -> Result<String> {
    let mut length: usize = 0;
    let mut line = String::new();
    while line != "\r\n" {
        line.clear();
        let read = reader.read_line(&mut line)?;
        ensure!(read > 0, "the client has closed the connection");
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse()?;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok(String::from_utf8(body)?)
}
