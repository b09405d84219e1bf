//! Implements this crate's traits with the real operating system.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::TryRngCore;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::disk::{Lock, RandomAccess, TEMPORARY, Usage, longer_than};
use crate::dns::Resolver;
use crate::platform::native::lower_priority;
use crate::replace::{commit, sync_parent};
use crate::threads::{Cores, Job};
use crate::{Clock, Disk, Listener, Net, Pool, Random, Stream, Threads, dial};

/// Returns when the process receives SIGINT or SIGTERM.
pub async fn termination() {
    let terminate = async {
        match signal(SignalKind::terminate()) {
            Ok(mut signal) => drop(signal.recv().await),
            Err(_) => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        () = terminate => {}
    }
}

/// The system's clocks. The monotonic time begins when the value is created.
#[derive(Debug)]
pub struct SystemClock(Instant);

impl Default for SystemClock {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Clock for SystemClock {
    fn unix_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

#[derive(Debug)]
pub struct OsRandom;

impl Random for OsRandom {
    fn fill(&self, buffer: &mut [u8]) {
        if let Err(error) = rand::rngs::OsRng.try_fill_bytes(buffer) {
            // A predictable key is worse than a stopped node.
            eprintln!("the system's random source failed, stopping: {error}");
            std::process::abort();
        }
    }
}

#[derive(Debug)]
pub struct OsThreads;

/// Background threads pause at the start of each interval of this length. The intervals are aligned across all processes of a machine.
/// [`Threads::rest`] explains why.
const REST_INTERVAL: Duration = Duration::from_millis(20);
/// Length of a pause. It is long enough that a busy thread finishes its current piece of work before the pause is over.
const REST_DURATION: Duration = Duration::from_millis(2);

/// Returns the remaining time of the current pause, or `None` between pauses.
fn rest_left(now: Duration) -> Option<Duration> {
    let into = now.as_nanos() % REST_INTERVAL.as_nanos();
    let left = REST_DURATION.as_nanos().checked_sub(into).filter(|left| *left > 0)?;
    u64::try_from(left).ok().map(Duration::from_nanos)
}

impl Threads for OsThreads {
    fn cpu_time(&self) -> Duration {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
        Duration::try_from(time).unwrap_or_default()
    }

    fn process_cpu_time(&self) -> Duration {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        Duration::try_from(time).unwrap_or_default()
    }

    fn cores(&self) -> usize {
        std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
    }

    fn rest(&self) {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        if let Some(left) = Duration::try_from(now).ok().and_then(rest_left) {
            std::thread::sleep(left);
        }
    }

    fn spawn_background(&self, name: &str, cores: Cores, body: Job) -> io::Result<()> {
        let lower = move || {
            // If the system refuses, the work runs at normal priority.
            let _ = lower_priority(cores);
            body();
        };
        self.spawn(name, Box::new(lower))
    }

    fn pool(&self, name: &str, threads: usize, queue: usize) -> io::Result<Pool> {
        let (sender, receiver) = mpsc::channel::<Job>(queue.max(1));
        let receiver = Arc::new(Mutex::new(receiver));
        for number in 0..threads.max(1) {
            let receiver = Arc::clone(&receiver);
            let body = move || loop {
                let job = receiver.lock().blocking_recv();
                let Some(job) = job else { return };
                // A panic ends the job, not the thread. The caller sees that the job dropped its reply channel.
                let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
            };
            self.spawn(&format!("{name}-{number}"), Box::new(body))?;
        }
        Ok(Pool::over(sender))
    }
}

#[derive(Debug)]
pub struct FileSystem;

struct DirectoryLock([File; 2]);
impl Lock for DirectoryLock {}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that is being spawned shares the descriptors until it calls `exec`.
        for file in &self.0 {
            let _ = file.unlock();
        }
    }
}

impl RandomAccess for File {
    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        File::set_len(self, len)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Turns the error "not found" into `None`.
fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

impl Disk for FileSystem {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    fn is_private(&self, directory: &Path) -> io::Result<bool> {
        // Check both owner and mode: a different owner could change the mode, and any user with write access to the directory could replace
        // a private file in it.
        let found = fs::metadata(directory)?;
        Ok(found.uid() == rustix::process::geteuid().as_raw() && found.mode() & 0o077 == 0)
    }

    fn make_private(&self, directory: &Path) -> io::Result<bool> {
        let found = fs::metadata(directory)?;
        let is_ours = found.uid() == rustix::process::geteuid().as_raw() && found.mode() & 0o007 == 0;
        if is_ours {
            fs::set_permissions(directory, fs::Permissions::from_mode(0o700))?;
        }
        Ok(is_ours)
    }

    fn touch(&self, path: &Path, unix_ms: u64) -> io::Result<()> {
        let time = UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).ok_or(io::ErrorKind::InvalidInput)?;
        OpenOptions::new().write(true).open(path)?.set_modified(time)
    }

    fn usage(&self, path: &Path) -> io::Result<Option<Usage>> {
        let Some(found) = if_found(fs::symlink_metadata(path))? else { return Ok(None) };
        let since = found.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(Some(Usage { len: found.len(), used_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX) }))
    }

    fn read(&self, path: &Path, max: u64) -> io::Result<Option<Vec<u8>>> {
        let Some(file) = if_found(File::open(path))? else { return Ok(None) };
        let mut bytes = Vec::new();
        file.take(max.saturating_add(1)).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > max {
            return Err(longer_than(max, path));
        }
        Ok(Some(bytes))
    }

    fn write_atomic(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".");
        name.push(TEMPORARY);
        let temporary = path.with_file_name(name);
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        commit(&file, &temporary, path, bytes).inspect_err(|_| {
            // The disk may be full. If the file cannot be removed either, the process removes it at its next start.
            let _ = fs::remove_file(&temporary);
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        if_found(fs::remove_file(path)).map(drop)
    }

    fn free(&self, path: &Path) -> io::Result<Option<u64>> {
        let disk = rustix::fs::statvfs(path)?;
        Ok(Some(disk.f_bavail.saturating_mul(disk.f_frsize)))
    }

    fn capacity(&self, path: &Path) -> io::Result<Option<u64>> {
        let disk = rustix::fs::statvfs(path)?;
        Ok(Some(disk.f_blocks.saturating_mul(disk.f_frsize)))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let Some(entries) = if_found(fs::read_dir(path))? else { return Ok(Vec::new()) };
        let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort_unstable();
        Ok(paths)
    }

    fn lock(&self, directory: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let path = directory.join("lock");
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        // Release 0.1 locks only the file. If somebody deletes the file, the lock on the directory still keeps other processes out.
        let directory = File::open(directory)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => return Ok(None),
            Err(fs::TryLockError::Error(error)) => return Err(error),
        }
        match directory.try_lock() {
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            // Some network file systems cannot lock a directory.
            Ok(()) | Err(fs::TryLockError::Error(_)) => Ok(Some(Box::new(DirectoryLock([file, directory])))),
        }
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn RandomAccess>> {
        let is_new = !path.exists();
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        if is_new {
            sync_parent(path)?;
        }
        Ok(Box::new(file))
    }
}

/// Longer than the 5 s after which glibc asks the next name server, and shorter than the 10 s of a request to an
/// endpoint, whose timeout would not name DNS.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

/// Resolves for [`Net::connect`]: endpoints, signers, proxies and members.
static NODE_NAMES: LazyLock<Resolver> = LazyLock::new(Resolver::system);
/// Resolves for [`Net::resolve`]. Plugins choose these names, and must not displace the node's own.
static CHECKED_NAMES: LazyLock<Resolver> = LazyLock::new(Resolver::system);

#[derive(Debug)]
pub struct Tcp;

struct BoundListener {
    listener: TcpListener,
    address: SocketAddr,
}

fn configure_stream(stream: TcpStream) -> io::Result<Box<dyn Stream>> {
    dial::configure(&stream)?;
    Ok(Box::new(stream))
}

async fn resolve_authority(authority: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = authority.parse::<SocketAddr>() {
        return Ok(vec![address]);
    }
    let parts = authority.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (host, port) = parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT"))?;
    let resolved = tokio::time::timeout(LOOKUP_TIMEOUT, NODE_NAMES.resolve(host, port)).await;
    resolved.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "DNS does not reply: check the name servers"))?
}

async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<Box<dyn Stream>> {
    dial::race(&SystemClock::default(), addresses, |address| Tcp.dial(address)).await
}

impl Listener for BoundListener {
    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        async {
            let (stream, peer) = self.listener.accept().await?;
            Ok((configure_stream(stream)?, peer))
        }
        .boxed()
    }
}

impl Net for Tcp {
    fn connect(&self, authority: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let authority = authority.to_owned();
        async move { connect_any(resolve_authority(&authority).await?).await }.boxed()
    }

    fn resolve(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let host = host.to_owned();
        async move { CHECKED_NAMES.resolve(&host, port).await }.boxed()
    }

    fn resolve_fresh(&self, host: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        Resolver::clone(&CHECKED_NAMES).look_up(host.to_owned()).boxed()
    }

    fn is_own(&self, address: IpAddr) -> bool {
        let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        // The kernel chooses the destination address as the source address only if the destination is this machine. Connecting a UDP socket
        // sends nothing.
        let source = std::net::UdpSocket::bind((any, 0)).and_then(|socket| {
            socket.connect((address, 1))?;
            socket.local_addr()
        });
        source.is_ok_and(|source| source.ip() == address)
    }

    fn dial(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        async move { configure_stream(TcpStream::connect(address).await?) }.boxed()
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        // Beyond the backlog, the kernel drops connection attempts, and clients repeat them only after a second. The
        // usual 128 is less than the operators that call an aggregator at once. `net.core.somaxconn` caps this.
        const BACKLOG: u32 = 4096;
        async move {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            let listener = socket.listen(BACKLOG)?;
            let address = listener.local_addr()?;
            Ok(Box::new(BoundListener { listener, address }) as Box<dyn Listener>)
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    /// Refuses connections until it listens.
    fn bound_socket() -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    #[tokio::test]
    async fn a_host_is_reached_although_its_first_address_drops_packets() {
        // Linux drops each SYN while a listener's accept queue is full.
        let (socket, silent) = bound_socket();
        let _full = socket.listen(0).unwrap();
        let mut queued = vec![TcpStream::connect(silent).await.unwrap()];
        while let Ok(stream) = timeout(Duration::from_millis(100), TcpStream::connect(silent)).await {
            queued.push(stream.unwrap());
        }
        let (socket, healthy) = bound_socket();
        let listener = socket.listen(1).unwrap();
        let addresses = [silent, healthy];
        let connecting = async {
            let _stream = connect_any(addresses.to_vec()).await.unwrap();
            listener.accept().await.unwrap();
        };
        // The kernel alone gives up on an address after two minutes.
        timeout(Duration::from_secs(30), connecting).await.unwrap();
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_burst_of_connections_waits_in_the_accept_queue() {
        let limit = fs::read_to_string("/proc/sys/net/core/somaxconn").map_or(128, |text| text.trim().parse().unwrap());
        let listener = Tcp.listen((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
        let burst = (0..limit.min(300_u32)).map(|_| TcpStream::connect(listener.local_addr()));
        timeout(Duration::from_secs(30), futures::future::try_join_all(burst)).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_failed_connection_names_the_address_that_was_tried() {
        let (_socket, address) = bound_socket();
        let error = Tcp.connect(&address.to_string()).await.err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert!(error.to_string().starts_with(&format!("{address}: ")), "{error}");
    }

    #[test]
    fn background_threads_pause_at_the_start_of_each_period() {
        let begin = REST_INTERVAL * 7;
        let moment = Duration::from_nanos(1);
        assert_eq!(rest_left(begin), Some(REST_DURATION));
        assert_eq!(rest_left(begin + REST_DURATION - moment), Some(moment));
        assert_eq!(rest_left(begin + REST_DURATION), None);
        assert_eq!(rest_left(begin + REST_INTERVAL - moment), None);
    }
}
