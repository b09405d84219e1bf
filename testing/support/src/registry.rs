//! An in-memory OCI registry and web server on loopback. It runs on threads, so tests need no runtime.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest, Sha256};

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// The query of every upload location. A client must keep it.
const UPLOAD_STATE: &str = "_state=a%3D";

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// With the query.
    pub path: String,
    /// Names are in lower case.
    headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Request {
    /// `name` must be in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }
}

pub enum Reply {
    Complete {
        status: u16,
        headers: Vec<(String, String)>,
        body: Vec<u8>,
    },
    /// A body that never ends.
    Endless,
    /// The beginning of a body, and then silence.
    Stalled,
}

impl Reply {
    pub fn status(status: u16) -> Self {
        Self::Complete { status, headers: Vec::new(), body: Vec::new() }
    }

    pub fn ok(body: impl Into<Vec<u8>>) -> Self {
        Self::Complete { status: 200, headers: Vec::new(), body: body.into() }
    }

    pub fn redirect(location: impl AsRef<str>) -> Self {
        Self::status(307).header("location", location)
    }

    pub fn header(mut self, name: &str, value: impl AsRef<str>) -> Self {
        if let Self::Complete { headers, .. } = &mut self {
            headers.push((name.to_owned(), value.as_ref().to_owned()));
        }
        self
    }
}

type Script = dyn Fn(&Request) -> Option<Reply> + Send + Sync;

#[derive(Default)]
struct State {
    /// Manifests, blobs and plain files, by path.
    files: BTreeMap<String, Vec<u8>>,
    requests: Vec<Request>,
    script: Option<Arc<Script>>,
    /// The `Authorization` header that every request needs.
    authorization: Option<String>,
    is_stopped: bool,
}

/// Stops listening when it is dropped.
pub struct Server {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

/// Returns `sha256:` and the digest in hexadecimal.
pub fn digest(bytes: &[u8]) -> String {
    format!("sha256:{:x}", Sha256::digest(bytes))
}

/// Returns the `Authorization` header for a password.
pub fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

impl Server {
    /// Starts a server that anyone may read and write.
    pub fn registry() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = Arc::clone(&server.state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if state.lock().unwrap().is_stopped {
                    return;
                }
                let state = Arc::clone(&state);
                std::thread::spawn(move || serve(stream, &state));
            }
        });
        server
    }

    /// Starts a server that requires Basic authentication.
    pub fn with_password(user: &str, password: &str) -> Self {
        let server = Self::registry();
        server.state.lock().unwrap().authorization = Some(basic(user, password));
        server
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the source for `NAME:TAG`.
    pub fn oci(&self, reference: &str) -> String {
        format!("oci://{}/{reference}", self.address)
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Serves `bytes` at `path`, which may also be that of a manifest or a blob.
    pub fn put(&self, path: &str, bytes: impl AsRef<[u8]>) {
        self.state.lock().unwrap().files.insert(path.to_owned(), bytes.as_ref().to_vec());
    }

    /// Returns what is served at `path`.
    pub fn get(&self, path: &str) -> Vec<u8> {
        self.state.lock().unwrap().files[path].clone()
    }

    /// Returns all requests so far.
    pub fn requests(&self) -> Vec<Request> {
        self.state.lock().unwrap().requests.clone()
    }

    /// Lets `script` reply first, instead of any earlier script. If it returns `None`, the server replies as usual.
    pub fn intercept(&self, script: impl Fn(&Request) -> Option<Reply> + Send + Sync + 'static) {
        self.state.lock().unwrap().script = Some(Arc::new(script));
    }

    /// Returns a Docker `config.json` with credentials for this server.
    pub fn docker_config(&self, user: &str, password: &str) -> String {
        let auth = BASE64_STANDARD.encode(format!("{user}:{password}"));
        format!(r#"{{"auths": {{"{}": {{"auth": "{auth}"}}}}}}"#, self.address)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let Ok(mut state) = self.state.lock() else { return };
        state.is_stopped = true;
        // Wakes the accepting thread. The lock keeps it from closing the port before that.
        let _ = TcpStream::connect(self.address);
    }
}

impl State {
    fn reply(&mut self, request: &Request) -> Reply {
        if self.authorization.as_deref().is_some_and(|expected| request.header("authorization") != Some(expected)) {
            return Reply::status(401).header("www-authenticate", r#"Basic realm="test""#);
        }
        let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
        let content = digest(&request.body);
        match (request.method.as_str(), path.split_once("/blobs/uploads/"), path.split_once("/manifests/")) {
            ("POST", Some(_), _) => Reply::status(202).header("location", format!("{path}1?{UPLOAD_STATE}")),
            ("PUT", Some((name, _)), _) if query.replace("%3A", ":") == format!("{UPLOAD_STATE}&digest={content}") => {
                self.files.insert(format!("{name}/blobs/{content}"), request.body.clone());
                Reply::status(201)
            }
            ("PUT", _, Some((name, _))) if request.header("content-type") == Some(MANIFEST_TYPE) => {
                self.files.insert(format!("{name}/manifests/{content}"), request.body.clone());
                self.files.insert(path.to_owned(), request.body.clone());
                Reply::status(201)
            }
            // Real registries hide a manifest whose type the client does not accept.
            ("GET" | "HEAD", _, Some(_)) if !request.header("accept").unwrap_or_default().contains(MANIFEST_TYPE) => {
                Reply::status(404)
            }
            ("GET" | "HEAD", ..) => {
                let Some(bytes) = self.files.get(path) else { return Reply::status(404) };
                let etag = format!("\"{}\"", digest(bytes));
                if request.header("if-none-match") == Some(etag.as_str()) {
                    return Reply::status(304);
                }
                Reply::ok(bytes.clone()).header("etag", etag).header("docker-content-digest", digest(bytes))
            }
            _ => Reply::status(400),
        }
    }
}

/// Serves one request and closes the connection.
fn serve(mut stream: TcpStream, state: &Mutex<State>) -> Option<()> {
    let request = read_request(&stream)?;
    state.lock().unwrap().requests.push(request.clone());
    let script = state.lock().unwrap().script.clone();
    let reply = script.and_then(|script| script(&request)).unwrap_or_else(|| state.lock().unwrap().reply(&request));
    let Reply::Complete { status, headers, body } = reply else {
        stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{").ok()?;
        // Both end when the client closes the connection.
        let ended = match reply {
            Reply::Endless => io::copy(&mut io::repeat(b' '), &mut stream),
            _ => io::copy(&mut stream, &mut io::sink()),
        };
        return ended.ok().map(drop);
    };
    let mut head = format!("HTTP/1.1 {status} Status\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    let body: &[u8] = if request.method == "HEAD" { &[] } else { &body };
    stream.write_all(&[head.as_bytes(), b"\r\n", body].concat()).ok()
}

fn read_request(stream: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let first = lines.next()?;
    let mut words = first.split(' ').map(str::to_owned);
    let header =
        |line: String| line.split_once(':').map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()));
    let headers: BTreeMap<String, String> = lines.filter_map(header).collect();
    let mut body = vec![0; headers.get("content-length").map_or(Some(0), |length| length.parse().ok())?];
    reader.read_exact(&mut body).ok()?;
    Some(Request { method: words.next()?, path: words.next()?, headers, body })
}
