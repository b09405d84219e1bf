//! Responses that are too large, too slow or endless, requests that are too large, and too many requests at once.

use http_body_util::StreamBody;
use hyper::body::Frame;
use wasmtime_wasi_http::WasiHttpHooks;

use super::*;
use crate::capability::http::{Access, Hooks};
use crate::capability::secrets::Secrets;

/// Delay between two writes of a server. tokio's paused clock advances only while all tasks wait. Without delays it
/// would never reach a deadline.
const TICK: Duration = Duration::from_millis(1);

fn plain() -> Request<WasiBody> {
    get("http://api.example.org/")
}

/// A server that replies with `first`, then repeats `repeated` after each `interval` until the client closes the connection.
fn endless(first: &'static [u8], repeated: &'static [u8], interval: Duration) -> Serve {
    Arc::new(move |mut stream| {
        async move {
            head(&mut stream).await;
            if stream.write_all(first).await.is_err() {
                return;
            }
            loop {
                tokio::time::sleep(interval).await;
                if stream.write_all(repeated).await.is_err() {
                    return;
                }
            }
        }
        .boxed()
    })
}

async fn served(serve: Serve) -> Result<Fetched, Error> {
    fetch(&client(&Recorder::new(serve), HttpPolicy::default()), limits(), plain()).await
}

#[tokio::test(start_paused = true)]
async fn a_response_over_its_limit_fails_however_it_is_sent() {
    let declared = replying(b"HTTP/1.1 200 OK\r\ncontent-length: 1001\r\n\r\n").0;
    assert!(matches!(served(declared).await, Err(Error::HttpResponseBodySize(Some(1001)))));
    let head = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
    let chunks = endless(head, b"10\r\n0123456789abcdef\r\n", TICK);
    assert!(matches!(served(chunks).await, Err(Error::HttpResponseBodySize(_))));
    let until_closed = endless(b"HTTP/1.1 200 OK\r\n\r\n", b"0123456789abcdef", TICK);
    assert!(matches!(served(until_closed).await, Err(Error::HttpResponseBodySize(_))));
    // Exactly at the limit.
    let whole: Serve = Arc::new(|mut stream| {
        async move {
            head_and_reply(&mut stream).await;
        }
        .boxed()
    });
    assert_eq!(served(whole).await.unwrap().2.len(), 1000);
}

async fn head_and_reply(stream: &mut DuplexStream) {
    head(stream).await;
    let reply = [&b"HTTP/1.1 200 OK\r\ncontent-length: 1000\r\n\r\n"[..], &[b'x'; 1000]].concat();
    stream.write_all(&reply).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_request_that_a_limit_stops_is_explained_with_the_setting() {
    let long = endless(b"HTTP/1.1 200 OK\r\n\r\n", b"0123456789abcdef", TICK);
    let mut declared = plain();
    declared.headers_mut().insert("content-length", "1001".parse().unwrap());
    let narrow = HttpPolicy { allow: Some(Vec::new()), ..HttpPolicy::default() };
    for (request, sent, policy, setting) in [
        (plain(), 8, HttpPolicy::default(), "`http.requests-per-call`"),
        (plain(), 0, narrow, "`http-allow`"),
        (declared, 0, HttpPolicy::default(), "`http-request-bytes`"),
        (plain(), 0, HttpPolicy::default(), "`http-response-bytes`"),
    ] {
        let hint = ErrorHint::default();
        let access = Access {
            client: client(&Recorder::new(Arc::clone(&long)), policy),
            limits: Arc::new(limits()),
            declared: Arc::new(limits()),
            plugin: "probe".into(),
            redactor: Arc::new(Secrets::default().redactor()),
            totals: Arc::default(),
            sent,
            hint: hint.clone(),
        };
        let mut hooks = Hooks::new(Some(access), hint.clone());
        let sending = hooks.send_request(request, None, Box::new(std::future::ready(Ok(()))));
        if let Ok((response, connection)) = Box::into_pin(sending).await {
            let driving = tokio::spawn(Box::into_pin(connection));
            assert!(response.into_body().collect().await.is_err());
            driving.abort();
        }
        let why = hint.explain("it failed".to_owned());
        assert!(why.contains(setting), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_endless_head_fails_before_the_timeout() {
    for (first, repeated) in [
        (&b"HTTP/1.1 200 OK\r\nx: "[..], &b"yyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy"[..]),
        (b"HTTP/1.1 200 OK\r\n", b"x: y\r\n"),
        (b"", b"HTTP/1.1 100 Continue\r\n\r\n"),
        (b"", b"HTTP/1.1 103 Early Hints\r\nlink: x\r\n\r\n"),
        // Chunks with much framing and almost no body.
        (
            b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n",
            b"1;xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx\r\ny\r\n",
        ),
    ] {
        let repeated: &'static [u8] = Box::leak(repeated.repeat(30).into_boxed_slice());
        let error = served(endless(first, repeated, TICK)).await.unwrap_err();
        assert!(!matches!(error, Error::HttpResponseTimeout), "{first:?} {error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_covers_everything_up_to_the_last_byte() {
    let start = tokio::time::Instant::now();
    // No response at all, a slow body, a head without a body, and a slow head.
    let silent: Serve = Arc::new(|stream| {
        async move {
            tokio::time::sleep(Duration::from_secs(3600)).await;
            drop(stream);
        }
        .boxed()
    });
    let second = Duration::from_secs(1);
    let drip = endless(b"HTTP/1.1 200 OK\r\ncontent-length: 900\r\n\r\n", b"x", second);
    let head = endless(b"HTTP/1.1 200 OK\r\ncontent-length: 900\r\n\r\n", b"", Duration::from_secs(3600));
    let slow_head = endless(b"HTTP/1.1 200 OK\r\n", b"x: y\r\n", second);
    for serve in [silent, drip, head, slow_head] {
        let before = tokio::time::Instant::now();
        let error = served(serve).await;
        assert!(matches!(error, Err(Error::HttpResponseTimeout)), "{error:?}");
        assert!(before.elapsed() < Duration::from_secs(7), "{:?}", before.elapsed());
    }
    assert!(start.elapsed() < Duration::from_secs(30));
}

#[tokio::test(start_paused = true)]
async fn hanging_look_ups_are_limited_even_after_their_requests_timed_out() {
    let net = Recorder { lookup_time: Duration::from_secs(3600), ..Recorder::new(replying(HELLO).0) };
    let client = client(&net, HttpPolicy::default());
    for number in 0..20 {
        let limits = Http { allow: rules(&["http://*.example.org"]), ..limits() };
        let error = fetch(&client, limits, get(&format!("http://host{number}.example.org/"))).await;
        assert!(matches!(error, Err(Error::HttpResponseTimeout)), "{error:?}");
    }
    assert_eq!(net.looked_up.lock().len(), 4);
    tokio::time::sleep(Duration::from_secs(7200)).await;
    let quick = Recorder { lookup_time: Duration::ZERO, ..net };
    assert!(fetch(&super::client(&quick, HttpPolicy::default()), limits(), plain()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_server_that_closes_the_connection_early_causes_an_error() {
    for reply in [&b""[..], b"HTTP/1.1 200", b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhalf", b"\x16\x03\x01junk"]
    {
        let error = served(replying(reply).0).await;
        assert!(matches!(error, Err(Error::HttpProtocolError | Error::HttpResponseIncomplete)), "{reply:?}: {error:?}");
    }
    let upgrade = replying(b"HTTP/1.1 101 Switching Protocols\r\nupgrade: x\r\nconnection: upgrade\r\n\r\n").0;
    assert!(served(upgrade).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn bodies_are_not_decompressed_and_trailers_are_dropped() {
    let bomb = b"HTTP/1.1 200 OK\r\ncontent-encoding: gzip\r\ncontent-length: 4\r\n\r\n\x1f\x8b\x08\x00";
    let (_, headers, body) = served(replying(bomb).0).await.unwrap();
    assert_eq!((&headers["content-encoding"], body.as_slice()), (&"gzip".parse().unwrap(), &b"\x1f\x8b\x08\x00"[..]));
    let trailers = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nx-secret: y\r\n\r\n";
    assert_eq!(served(replying(trailers).0).await.unwrap().2, b"ok");
}

#[tokio::test(start_paused = true)]
async fn a_request_over_its_limit_fails_with_and_without_a_content_length() {
    let taken = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&taken);
    let serve: Serve = Arc::new(move |mut stream| {
        let taken = Arc::clone(&counted);
        async move {
            let mut buffer = [0; 1024];
            while let Ok(read @ 1..) = stream.read(&mut buffer).await {
                *taken.lock() += read;
            }
        }
        .boxed()
    });
    let client = client(&Recorder::new(serve), HttpPolicy::default());
    let mut request = plain();
    request.headers_mut().insert("content-length", "1001".parse().unwrap());
    assert!(matches!(fetch(&client, limits(), request).await, Err(Error::HttpRequestBodySize(Some(1001)))));
    let chunk = || Ok::<_, Error>(Frame::data(Bytes::from_static(&[b'x'; 100])));
    let body = StreamBody::new(futures::stream::iter((0..1000).map(move |_| chunk()))).boxed_unsync();
    let request = Request::post("http://api.example.org/").body(body).unwrap();
    let error = fetch(&client, limits(), request).await;
    assert!(matches!(error, Err(Error::HttpRequestBodySize(_))), "{error:?}");
    assert!(*taken.lock() < 2000, "{}", taken.lock());
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_free_slot_does_not_count_toward_the_timeout() {
    let slow = endless(b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n", b"x", Duration::from_secs(1));
    let net = Recorder::new(slow);
    let one = client(&net, HttpPolicy { concurrency: 1, ..HttpPolicy::default() });
    let start = tokio::time::Instant::now();
    let (first, second) = tokio::join!(fetch(&one, limits(), plain()), fetch(&one, limits(), plain()));
    // A response takes three seconds, and a request may take five.
    assert_eq!([first.unwrap().2, second.unwrap().2], [b"xxx"; 2]);
    assert!(start.elapsed() >= Duration::from_secs(6));
    assert_eq!(fetch(&one, limits(), plain()).await.unwrap().2, b"xxx", "slots are free again");
}

#[tokio::test(start_paused = true)]
async fn only_the_declared_timeout_ends_a_slow_response() {
    let minute = Duration::from_secs(60);
    for (serve, is_in_time) in [
        (endless(b"", HELLO, 14 * minute), true),
        (endless(b"", HELLO, 60 * minute), false),
        (endless(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n", b"x", 14 * minute), true),
        (endless(b"HTTP/1.1 200 OK\r\ncontent-length: 14\r\n\r\n", b"x", minute), true),
        (endless(b"HTTP/1.1 200 OK\r\ncontent-length: 900\r\n\r\n", b"x", minute), false),
    ] {
        let client = Arc::new(client(&Recorder::new(serve), HttpPolicy::default()).for_long_calls());
        let limits = client.limits(&Http { timeout: 15 * minute, ..limits() });
        let start = tokio::time::Instant::now();
        let outcome = fetch(&client, limits, plain()).await;
        assert!(
            matches!((&outcome, is_in_time), (Ok(_), true) | (Err(Error::HttpResponseTimeout), false)),
            "{outcome:?}"
        );
        assert!(start.elapsed() < 16 * minute);
    }
}

#[test]
fn the_stricter_limit_of_manifest_and_operator_counts() {
    let text = "name = \"x\"\nversion = \"1\"\nworld = \"0.1\"\nimports = [\"http\"]\n[http]\nallow = [\"https://api.example.org\"]\nrequest-bytes = 100\nresponse-bytes = 100\ntimeout = \"2s\"\nconcurrency = 4\n";
    let manifest = crate::manifest::Manifest::parse(text).unwrap();
    let net = Recorder::new(replying(HELLO).0);
    let of = |policy: HttpPolicy| {
        let limits = client(&net, policy).limits(&manifest.http);
        (limits.concurrency, limits.timeout, limits.request_bytes, limits.response_bytes)
    };
    let own = (4, Duration::from_secs(2), 100, 100);
    assert_eq!(of(HttpPolicy::default()), own, "the defaults narrow nothing");
    let timeout = Duration::from_millis(100);
    let tight = HttpPolicy { concurrency: 1, timeout, request_bytes: 7, response_bytes: 8, ..HttpPolicy::default() };
    assert_eq!(of(tight), (1, timeout, 7, 8));
}
