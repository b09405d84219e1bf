//! A JSON-RPC proxy that counts requests, as a metered provider does, and delays them, as a distant one does.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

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
    lacks_pending_state: bool,
    broadcasts: Vec<(Instant, String)>,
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

    /// Without a pending state, calls and estimates take `pending` for `latest`.
    pub fn set_pending_state(&self, has_pending_state: bool) {
        self.state.lock().unwrap().lacks_pending_state = !has_pending_state;
    }

    /// Returns the raw transactions since the last call, each with the time at which it was forwarded.
    pub fn take_broadcasts(&self) -> Vec<(Instant, String)> {
        std::mem::take(&mut self.state.lock().unwrap().broadcasts)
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
        let mut body = read_body(&mut reader)?;
        let requests = match serde_json::from_str::<Value>(&body)? {
            Value::Array(batch) => batch,
            single => vec![single],
        };
        let delay = {
            let mut state = state.lock().unwrap();
            let forwarded_at = Instant::now() + state.delay;
            for request in &requests {
                let Some(method) = request["method"].as_str() else { continue };
                *state.counts.entry(method.to_owned()).or_default() += 1;
                match (method, request["params"][0].as_str()) {
                    ("eth_sendRawTransaction", Some(raw)) => state.broadcasts.push((forwarded_at, raw.to_owned())),
                    ("eth_call" | "eth_estimateGas", _) if state.lacks_pending_state => {
                        body = body.replace(r#""pending""#, r#""latest""#);
                    }
                    _ => {}
                }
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
