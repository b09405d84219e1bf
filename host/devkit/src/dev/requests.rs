//! The requests for the tasks of `eigenshift dev`.

use std::io::{BufRead, BufReader, Read, stdin};
use std::time::Duration;

use eigenshift_env::Env;
use tokio::sync::mpsc;

use crate::Error;

/// Longest line of standard input, in bytes: `0x`, a request of 64 KiB in hexadecimal, and the line break.
const MAX_LINE_BYTES: u64 = 2 * 64 * 1024 + 3;

/// Maximum number of lines that are read ahead of task creation.
const READ_AHEAD: usize = 16;

/// The source of the requests.
pub enum Requests<T> {
    /// Fixed requests, used in turn, with a delay between them. The list is not empty.
    Timer { requests: Vec<T>, next: usize, every: Duration },
    /// The lines of standard input. A line that is not a valid request yields an error.
    Lines(mpsc::Receiver<Result<T, Error>>),
    /// No requests: the triggers of the plugin create the tasks.
    None,
}

/// Reads requests, one on each line, and gives them to `take` until that returns false.
fn read<T>(
    input: impl Read,
    encode: impl Fn(&str) -> Result<T, Error>,
    mut take: impl FnMut(Result<T, Error>) -> bool,
) {
    let mut input = BufReader::new(input);
    loop {
        let mut line = String::new();
        let request = match input.by_ref().take(MAX_LINE_BYTES).read_line(&mut line) {
            Ok(0) => return,
            Ok(_) if !line.ends_with('\n') && line.len() as u64 >= MAX_LINE_BYTES => {
                // Stop here: the rest of the line would look like further lines.
                take(Err(Error::LineTooLong { max_bytes: MAX_LINE_BYTES - 1 }));
                return;
            }
            Ok(_) => encode(line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n'])),
            Err(error) => {
                take(Err(Error::Stdin(error)));
                return;
            }
        };
        if !take(request) {
            return;
        }
    }
}

impl<T: Clone + Send + 'static> Requests<T> {
    /// Reads standard input on a thread of its own, because the read blocks.
    pub fn stdin(encode: impl Fn(&str) -> Result<T, Error> + Send + 'static) -> std::io::Result<Self> {
        let (sender, receiver) = mpsc::channel(READ_AHEAD);
        let reading = move || read(stdin(), encode, |request| sender.blocking_send(request).is_ok());
        std::thread::Builder::new().name("stdin".to_owned()).spawn(reading)?;
        Ok(Self::Lines(receiver))
    }

    /// Waits for the next request. Returns `None` after the last one.
    pub async fn next(&mut self, env: &Env) -> Option<Result<T, Error>> {
        match self {
            Self::Timer { requests, next, every } => {
                if *next > 0 {
                    env.clock.sleep(*every).await;
                }
                let request = requests.get(*next % requests.len().max(1)).cloned();
                *next += 1;
                request.map(Ok)
            }
            Self::Lines(lines) => lines.recv().await,
            Self::None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::Bytes;

    use super::*;
    use crate::author::Schema;

    fn lines(input: &[u8]) -> Vec<Result<Bytes, Error>> {
        let mut found = Vec::new();
        let encode = |line: &str| Schema::default().encode(line).map_err(Error::from);
        read(input, encode, |request| {
            found.push(request);
            true
        });
        found
    }

    #[test]
    fn each_line_is_a_request_and_an_overlong_line_stops_input() {
        let text = |text: &'static str| Bytes::from_static(text.as_bytes());
        let requests: Vec<Bytes> = lines(b"EUR\n\r\n0x4555\nlast").into_iter().map(Result::unwrap).collect();
        assert_eq!(requests, [text("EUR"), text(""), text("EU"), text("last")]);
        assert!(matches!(lines(b"0xno\nyes\n").as_slice(), [Err(Error::Input(_)), Ok(_)]));
        assert!(matches!(lines(&[b'a'; 1 << 18]).as_slice(), [Err(Error::LineTooLong { .. })]));
        assert!(matches!(lines(b"\xff\nyes\n").as_slice(), [Err(Error::Stdin(_))]));
    }
}
