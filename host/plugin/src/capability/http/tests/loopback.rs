//! Servers on loopback, and a plugin call that sends requests to them through the hooks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Env;
use http::{Request, Response};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use wasmtime_wasi_http::{Error, WasiBody, WasiHttpHooks};

use crate::capability::ErrorHint;
use crate::capability::http::wire::in_memory;
use crate::capability::http::{Access, Client, Hooks, HttpPolicy};
use crate::capability::secrets::Redactor;
use crate::egress::Policy;
use crate::manifest::Http;

/// Returns a response. Each of `headers` ends with a line end.
pub(super) fn reply(status: u16, headers: &str, body: &[u8]) -> Vec<u8> {
    [format!("HTTP/1.1 {status} X\r\n{headers}content-length: {}\r\n\r\n", body.len()).as_bytes(), body].concat()
}

pub(super) fn redirect(status: u16, location: &str) -> Vec<u8> {
    reply(status, &format!("location: {location}\r\n"), b"moved")
}

pub(super) fn request(method: &str, url: &str, headers: &[(&str, &str)], body: &'static str) -> Request<WasiBody> {
    let builder = Request::builder().method(method).uri(url);
    let builder = headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, *value));
    builder.body(in_memory(Bytes::from(body))).unwrap()
}

pub(super) struct Server {
    pub url: String,
    seen: Arc<Mutex<Vec<String>>>,
}

impl Server {
    /// Starts a server that sends one reply on each connection, in this order.
    pub(super) async fn start(replies: Vec<Vec<u8>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let seen = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&seen);
        tokio::spawn(async move {
            for reply in replies {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    let byte = stream.read_u8().await.unwrap();
                    head.push(char::from(byte));
                }
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
                let mut body = vec![0_u8; length.map_or(0, |length| length.parse().unwrap())];
                stream.read_exact(&mut body).await.unwrap();
                kept.lock().push(format!("{head}{}", String::from_utf8(body).unwrap()));
                // The client may have closed the connection.
                let _ = stream.write_all(&reply).await;
            }
        });
        Self { url, seen }
    }

    /// Returns the requests so far, with head and body.
    pub(super) fn seen(&self) -> Vec<String> {
        self.seen.lock().clone()
    }
}

pub(super) struct Call {
    pub limits: Http,
    pub policy: HttpPolicy,
    pub secrets: Vec<&'static str>,
    hint: ErrorHint,
}

impl Call {
    /// The manifest allows these URLs, and the operator allows the address 127.0.0.1. One slot must suffice for a chain of redirects.
    pub(super) fn to(urls: &[&str]) -> Self {
        let allow = urls.iter().map(|url| url.parse().unwrap()).collect();
        Self {
            limits: Http { allow, timeout: Duration::from_secs(60), concurrency: 1, ..Http::default() },
            policy: HttpPolicy { addresses: Policy::this_machine(), ..HttpPolicy::default() },
            secrets: Vec::new(),
            hint: ErrorHint::default(),
        }
    }

    pub(super) async fn send(&self, request: Request<WasiBody>) -> Result<Response<Bytes>, Error> {
        let access = Access {
            client: Arc::new(Client::new(&Env::real(), self.policy.clone())),
            limits: Arc::new(self.limits.clone()),
            declared: Arc::new(self.limits.clone()),
            plugin: "probe".into(),
            redactor: Arc::new(Redactor::new(self.secrets.iter().map(|secret| secret.as_bytes()))),
            totals: Arc::default(),
            sent: 0,
            hint: self.hint.clone(),
        };
        let mut hooks = Hooks::new(Some(access), self.hint.clone());
        let sending = hooks.send_request(request, None, Box::new(std::future::ready(Ok(()))));
        let (response, connection) = Box::into_pin(sending).await?;
        let driving = tokio::spawn(Box::into_pin(connection));
        let (head, body) = response.into_parts();
        let body = body.collect().await;
        driving.abort();
        Ok(Response::from_parts(head, body?.to_bytes()))
    }

    pub(super) async fn get(&self, url: &str) -> Result<Response<Bytes>, Error> {
        self.send(request("GET", url, &[], "")).await
    }

    /// Returns what the plugin's author would read in the call's error.
    pub(super) fn why(&self) -> String {
        self.hint.explain("failed".to_owned())
    }
}
