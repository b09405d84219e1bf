//! Find the cause of a crash in what a guest prints to stderr. Runtimes print it first, and a long stack after it.

/// How many lines of a Rust panic's message are kept. A failed `assert_eq!` has three.
const MAX_MESSAGE_LINES: u8 = 4;

#[derive(Default)]
pub(super) struct CrashReport {
    cause: Option<String>,
    /// How many more lines may belong to the cause.
    lines_left: u8,
}

impl CrashReport {
    /// Takes the next line. `redact` runs only for lines that are kept. A later report replaces an earlier one, from which the guest has
    /// evidently recovered.
    pub(super) fn add(&mut self, line: &str, redact: impl FnOnce(&str) -> String) {
        let is_go = line.starts_with("panic: ") || line.starts_with("fatal error: ");
        let is_rust =
            line.starts_with("panicked at ") || (line.starts_with("thread '") && line.contains(" panicked at "));
        if is_go || is_rust {
            self.cause = Some(redact(line));
            // Rust prints the message below its location.
            self.lines_left = if is_rust { MAX_MESSAGE_LINES } else { 0 };
        } else if line.starts_with("note: ") || line.starts_with("stack backtrace:") {
            self.lines_left = 0;
        } else if let (Some(cause), 1..) = (&mut self.cause, self.lines_left) {
            self.lines_left -= 1;
            cause.push(' ');
            cause.push_str(redact(line).trim());
        }
    }

    pub(super) fn cause(&self) -> Option<&str> {
        self.cause.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_kept_without_the_stack() {
        for (printed, cause) in [
            ("starting\npanic: no price\ngoroutine 1 [running]:\nmain.f()\n\tmain.go:3 +0x2", Some("panic: no price")),
            ("panic: old\nmain.f()\nfatal error: deadlock!\nmain.g()", Some("fatal error: deadlock!")),
            (
                "thread '<unnamed>' (1) panicked at src/lib.rs:3:5:\nfailed\n  left: 1\nnote: run with `RUST_BACKTRACE=1`\nmore",
                Some("thread '<unnamed>' (1) panicked at src/lib.rs:3:5: failed left: 1"),
            ),
            ("panicked at a.rs:1:1:\n1\n2\n3\n4\n5", Some("panicked at a.rs:1:1: 1 2 3 4")),
            ("do not panic: all is fine", None),
        ] {
            let mut report = CrashReport::default();
            printed.lines().for_each(|line| report.add(line, str::to_owned));
            assert_eq!(report.cause(), cause, "{printed}");
        }
    }
}
