//! A confined process reaches nothing but its open files. Each test starts its own program again to confine it.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use eigenshift_env::confine::{Confinement, confine};

/// Names the file that the confined process tries to reach.
const FILE: &str = "EIGENSHIFT_CONFINED_FILE";

/// Tries to do something with a file. Returns whether that succeeded.
type Attempt = fn(&Path) -> bool;

/// Confines this process and returns what it can still do.
fn escapes(file: &Path) -> Vec<&'static str> {
    let parent = rustix::process::getppid().unwrap();
    confine(Confinement { memory_bytes: 4 << 30, cpu: Duration::from_secs(60) }).unwrap();
    #[allow(unsafe_code, reason = "the test takes the place of hostile code")]
    // SAFETY: nothing in this process uses standard input.
    unsafe {
        libc::close(0);
    }
    let attempts: [(&str, Attempt); 5] = [
        ("open a file", |file| std::fs::File::open(file).is_ok()),
        ("connect", |_| {
            TcpStream::connect("127.0.0.1:9").is_err_and(|error| error.raw_os_error() != Some(libc::EPERM))
        }),
        ("remove a file", |file| std::fs::remove_file(file).is_ok()),
        ("create a folder", |file| std::fs::create_dir(file.with_extension("d")).is_ok()),
        ("start a program", |_| Command::new("/bin/true").stdin(Stdio::inherit()).status().is_ok()),
    ];
    let signals = rustix::process::test_kill_process(parent).is_ok().then_some("signal its parent");
    attempts.into_iter().filter(|(_, attempt)| attempt(file)).map(|(what, _)| what).chain(signals).collect()
}

#[test]
fn a_confined_process_reaches_nothing_even_after_it_has_closed_its_input() {
    if let Some(file) = std::env::var_os(FILE) {
        println!("it can: {:?}", escapes(Path::new(&file)));
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secret");
    std::fs::write(&file, "secret").unwrap();
    let name = "confine::a_confined_process_reaches_nothing_even_after_it_has_closed_its_input";
    let child = Command::new(std::env::current_exe().unwrap())
        .args([name, "--exact", "--nocapture", "--test-threads=1"])
        .env(FILE, &file)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&child.stdout);
    assert!(said.contains("it can: []"), "{said}\n{}", String::from_utf8_lossy(&child.stderr));
    assert!(file.exists());
}
