//! Run every attack of `eigenshift_testing::sandbox::attacks` against a plugin host. Each must end with its error code, and the host must free its
//! memory.
//!
//! This is a test binary of its own, because it measures the memory of its process. `cargo xtask bench attacks`
//! measures whether other tenants feel an attack. The tests `limits`, `inspect`, `calls` and `compile` check the exact
//! limits.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests: what fails here is to fail the test"
)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use eigenshift_env::memory::{pin_mmap_threshold, trim_heap};
use eigenshift_plugin::{Compiler, Plugin};
use eigenshift_testing::sandbox::attacks::{Attack, attacks};
use eigenshift_testing::sandbox::fixtures::{chain, task};
use eigenshift_testing::sandbox::stage::Stage;
use eigenshift_types::logic::CallError;

/// How much a round of all attacks may leave allocated.
const MAX_LEAKED_HEAP_BYTES: usize = 256 * 1024;
/// How much a round may add to the memory of the process.
const MAX_PROCESS_GROWTH_MIB: u64 = 32;
/// Rounds before memory is measured. Wasmtime's pool keeps some memory of each slot after its first use.
const WARM_UP_ROUNDS: usize = 2;

/// Deadline of the attacks that must end with it.
const SHORT_DEADLINE: Duration = Duration::from_secs(1);
/// Maximum number of loads of such an attack.
const MAX_LOADS: usize = 30;
/// Deadline of all other attacks. Even a slow machine must not reach it.
const LONG_DEADLINE: Duration = Duration::from_secs(120);

/// Counts the bytes that are allocated and not freed. `peak` is the maximum since the last [`Heap::forget_peak`].
struct Heap {
    allocated: AtomicUsize,
    peak: AtomicUsize,
}

#[global_allocator]
static HEAP: Heap = Heap { allocated: AtomicUsize::new(0), peak: AtomicUsize::new(0) };

impl Heap {
    fn allocated(&self) -> usize {
        self.allocated.load(Ordering::Relaxed)
    }

    fn forget_peak(&self) {
        self.peak.store(self.allocated(), Ordering::Relaxed);
    }

    fn grow(&self, bytes: usize) {
        let allocated = self.allocated.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.peak.fetch_max(allocated, Ordering::Relaxed);
    }

    fn shrink(&self, bytes: usize) {
        self.allocated.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[allow(unsafe_code, reason = "it passes on to the system's allocator what it is given")]
unsafe impl GlobalAlloc for Heap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        self.grow(layout.size());
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        self.grow(layout.size());
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        self.shrink(layout.size());
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        self.grow(size);
        self.shrink(layout.size());
        unsafe { System.realloc(pointer, layout, size) }
    }
}

/// Returns the memory of this process, in MiB.
fn resident() -> u64 {
    // How much free memory the allocator keeps depends on the threads' timing.
    trim_heap();
    // The second field is the resident memory, in pages of 4 KiB.
    let pages: u64 = std::fs::read_to_string("/proc/self/statm").unwrap().split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4 / 1024
}

/// Returns a compiler in a child process, as a node uses it.
fn child() -> Compiler {
    Compiler::Child { program: env!("CARGO_BIN_EXE_eigenshift-compiler").into(), args: Vec::new() }
}

/// Loads an attack on the stage with the brief deadline. On a slow machine, `describe` may miss that deadline too.
async fn load_despite_deadline(stage: &Stage, attack: &Attack) -> Plugin {
    for _ in 0..MAX_LOADS {
        match stage.load(attack).await {
            Ok(plugin) => return plugin,
            Err(code) => assert_eq!(code, "describe-failed/plugin-deadline", "{}", attack.name),
        }
    }
    panic!("{}: `describe` missed the deadline {MAX_LOADS} times", attack.name);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_every_attack_ends_with_its_code_and_its_memory_is_freed() {
    // The program does the same.
    pin_mmap_threshold();
    let directory = tempfile::tempdir().unwrap();
    let stage = Stage::new(directory.path(), child(), LONG_DEADLINE).await;
    let brief_directory = tempfile::tempdir().unwrap();
    let brief = Stage::new(brief_directory.path(), child(), SHORT_DEADLINE).await;
    let attacks: Vec<Arc<Attack>> = attacks().into_iter().map(Arc::new).collect();
    let mut wrong = Vec::new();
    let stop = AtomicBool::new(true);
    let mut sizes = Vec::new();
    for _ in 0..=WARM_UP_ROUNDS {
        for attack in &attacks {
            let is_brief = attack.ends == CallError::Deadline.code();
            let stage = if is_brief { &brief } else { &stage };
            let before = HEAP.allocated();
            HEAP.forget_peak();
            let loaded = if is_brief { Some(load_despite_deadline(stage, attack).await) } else { None };
            wrong.extend(stage.attack(attack, loaded.as_ref(), &stop).await);
            let peak = HEAP.peak.load(Ordering::Relaxed);
            if peak > before + attack.heap_bytes {
                wrong.push(format!("{} took the heap from {before} to {peak} bytes", attack.name));
            }
        }
        sizes.push((HEAP.allocated(), resident()));
        println!("after a round: heap {} bytes, process {} MiB", HEAP.allocated(), resident());
    }
    let (heap, all) = sizes[WARM_UP_ROUNDS - 1];
    let (heap_after, all_after) = sizes[WARM_UP_ROUNDS];
    if heap_after > heap + MAX_LEAKED_HEAP_BYTES || all_after > all + MAX_PROCESS_GROWTH_MIB {
        wrong.push(format!(
            "a round grew the heap from {heap} to {heap_after} bytes and the process from {all} to {all_after} MiB"
        ));
    }
    stage.other.on_task_request(&task(), chain()).await.unwrap();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
