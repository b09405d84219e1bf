//! The program's allocator.
//!
//! A task allocates thousands of small blocks, and other threads free many of them. mimalloc does that much faster than glibc.
//! Large blocks stay with glibc, which [is tuned](eigenshift_env::memory) to keep unused buffers out of resident memory.
#![allow(unsafe_code, reason = "each call is passed on, with its caller's guarantees")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering};

use mimalloc::MiMalloc;

const MAX_SMALL_BYTES: usize = 8 * 1024;

static USES_MIMALLOC: AtomicBool = AtomicBool::new(false);

/// The compiler's child process does not call this: mimalloc reserves more address space than its limit allows.
pub fn enable_mimalloc() {
    USES_MIMALLOC.store(true, Ordering::Relaxed);
}

fn suits_mimalloc(bytes: usize) -> bool {
    bytes <= MAX_SMALL_BYTES && USES_MIMALLOC.load(Ordering::Relaxed)
}

fn is_from_mimalloc(block: *mut u8) -> bool {
    // SAFETY: the function accepts any address.
    USES_MIMALLOC.load(Ordering::Relaxed) && unsafe { mimalloc::sys::mi_any_heap_contains(block.cast()) }
}

struct BySize;

#[global_allocator]
static ALLOCATOR: BySize = BySize;

// SAFETY: only the allocator that owns a block frees or resizes it.
unsafe impl GlobalAlloc for BySize {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if suits_mimalloc(layout.size()) { MiMalloc.alloc(layout) } else { System.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe {
            if suits_mimalloc(layout.size()) { MiMalloc.alloc_zeroed(layout) } else { System.alloc_zeroed(layout) }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { if is_from_mimalloc(block) { MiMalloc.dealloc(block, layout) } else { System.dealloc(block, layout) } }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        match (is_from_mimalloc(block), suits_mimalloc(new_size)) {
            (true, true) => unsafe { MiMalloc.realloc(block, layout, new_size) },
            (false, false) => unsafe { System.realloc(block, layout, new_size) },
            _ => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, layout.size().min(new_size));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_keeps_its_bytes_when_it_moves_between_the_allocators() {
        let original: Vec<u8> = (0..251).cycle().take(MAX_SMALL_BYTES).collect();
        enable_mimalloc();
        let mut block = original.clone();
        block.reserve_exact(1);
        assert_eq!((is_from_mimalloc(block.as_mut_ptr()), &block), (false, &original));
        block.shrink_to_fit();
        assert_eq!((is_from_mimalloc(block.as_mut_ptr()), &block), (true, &original));
    }
}
