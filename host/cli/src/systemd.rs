//! Notifications for systemd, as `sd_notify(3)` defines them. Without systemd, they do nothing.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// Keep-alive messages per watchdog timeout. Several in a row can thus be lost or late before systemd kills the node.
const PINGS_PER_TIMEOUT: u32 = 4;

/// Shows a status text in `systemctl status`, which omits the log of a service that is waiting to restart.
pub(crate) fn set_status(status: &str) {
    notify(&format!("STATUS={}", status.replace('\n', "; ")));
}

/// Sends keep-alive messages if the unit has `WatchdogSec`. A tokio task sends them, so they stop when the runtime hangs.
///
/// They do not depend on readiness: restarting the node would not fix an unavailable RPC endpoint or a lost quorum.
pub(crate) fn start_watchdog() {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let is_for_this_process = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    let Some(micros) = number("WATCHDOG_USEC").filter(|micros| *micros > 0 && is_for_this_process) else { return };
    let interval = Duration::from_micros(micros) / PINGS_PER_TIMEOUT;
    tokio::spawn(async move {
        loop {
            notify("WATCHDOG=1");
            tokio::time::sleep(interval).await;
        }
    });
}

fn notify(message: &str) {
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET") {
        // Ignore errors: the node cannot do anything if systemd is not listening.
        let _ = send(&socket, message);
    }
}

fn send(socket: &OsStr, message: &str) -> io::Result<usize> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => eigenshift_env::platform::abstract_socket(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    // A datagram to a socket with a full queue would block.
    sender.set_nonblocking(true)?;
    sender.send_to_addr(message.as_bytes(), &address)
}
