//! One operator's slow web service, for the plugins `classifier` and `flights`. It notices when a caller hangs up.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// A request names its question with this text and a number.
pub const MARKER: &str = "question-";

pub const WRONG_LABEL: &str = "wrong";

#[derive(Default)]
struct Calls {
    questions: Vec<u32>,
    waiting: usize,
}

#[derive(Clone)]
pub struct Mock {
    pub url: String,
    delay: Duration,
    /// Whether its model chooses [`WRONG_LABEL`].
    dissents: bool,
    calls: Arc<Mutex<Calls>>,
    is_released: watch::Sender<bool>,
}

impl Mock {
    /// Each reply waits for `delay`, and then for [`Self::release`].
    pub async fn start(delay: Duration, dissents: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let mock = Self { url, delay, dissents, calls: Arc::default(), is_released: watch::channel(false).0 };
        let serving = mock.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(BufReader::new(stream)));
            }
        });
        mock
    }

    pub fn release(&self) {
        self.is_released.send_replace(true);
    }

    /// Returns the question of each call so far, sorted.
    pub fn questions(&self) -> Vec<u32> {
        let mut questions = self.calls.lock().unwrap().questions.clone();
        questions.sort_unstable();
        questions
    }

    /// Counts the callers that are connected and have no reply.
    pub fn waiting(&self) -> usize {
        self.calls.lock().unwrap().waiting
    }

    async fn serve(self, mut stream: BufReader<TcpStream>) -> Option<()> {
        let question = read_question(&mut stream).await?;
        self.calls.lock().unwrap().questions.push(question);
        self.calls.lock().unwrap().waiting += 1;
        let mut is_released = self.is_released.subscribe();
        let ready = async {
            tokio::time::sleep(self.delay).await;
            is_released.wait_for(|is_released| *is_released).await.is_ok()
        };
        tokio::select! {
            _ = ready => {}
            _ = stream.read_u8() => {}
        }
        self.calls.lock().unwrap().waiting -= 1;

        // Each plugin ignores the other's field.
        let label = if self.dissents { WRONG_LABEL.to_owned() } else { question.to_string() };
        let choice = json!({ "message": { "role": "assistant", "content": label }, "finish_reason": "stop" });
        let body = json!({ "choices": [choice], "arrival": { "delay": question } }).to_string();
        let reply = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(reply.as_bytes()).await.ok()
    }
}

/// Reads a whole request, and returns the number after [`MARKER`] in its path or body.
async fn read_question(stream: &mut BufReader<TcpStream>) -> Option<u32> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        stream.read_line(&mut request).await.ok().filter(|length| *length > 0)?;
    }
    let mut body = vec![0; number_after(&request.to_lowercase(), "content-length: ").unwrap_or(0) as usize];
    stream.read_exact(&mut body).await.ok()?;
    request.push_str(&String::from_utf8_lossy(&body));
    number_after(&request, MARKER)
}

fn number_after(text: &str, prefix: &str) -> Option<u32> {
    text.split_once(prefix)?.1.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}
