//! The global allocator of a node. A program selects it by using this crate.
//!
//! Blocks of up to 2 KiB come from mimalloc, which is the fastest for the many allocations of a request. Larger ones
//! come from the C library, which merges free neighbours. With mimalloc alone, the growing segments of bucket tables take
//! almost twice the memory. jemalloc does both well, but takes two minutes to build. Each thread caches small blocks of both.
#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

mod release;
mod thread_cache;

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr;

use mimalloc::MiMalloc;

use crate::release::note_freed;
pub use crate::release::release_in_background;
use crate::thread_cache::Class;

/// The largest small block. It fits the usual buffers of a connection or a forwarded batch.
const MAX_SMALL_BYTES: usize = 8 << 10;

/// The largest block that mimalloc serves. One live block keeps a whole page of mimalloc resident, so cached log entries
/// would pin the pages of freed table segments.
const MAX_MIMALLOC_BYTES: usize = 2 << 10;
const _: () = assert!(MAX_MIMALLOC_BYTES <= MAX_SMALL_BYTES, "`alloc_zeroed` takes large blocks from the C library");

#[global_allocator]
static ALLOCATOR: BySize = BySize;

/// Returns the pages of a large zeroed block to the system until they are used. glibc writes the zeroes if it takes the
/// block from a heap, which makes 9 MiB of sled's unused histograms resident.
///
/// # Safety
/// `block` is null, or the caller owns `bytes` zeroes there that came from the C library.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
unsafe fn release_zero_pages(block: *mut u8, bytes: usize) {
    /// The size of one such histogram. Smaller blocks are mostly buffers that are filled immediately.
    const MIN_BYTES: usize = 512 << 10;
    if block.is_null() || bytes < MIN_BYTES {
        return;
    }

    // SAFETY: The range has only whole pages inside the block. They are private and anonymous, so they read as zeroes again.
    unsafe {
        let page = libc::sysconf(libc::_SC_PAGESIZE) as usize;
        let skipped = block.addr().next_multiple_of(page) - block.addr();
        libc::madvise(block.add(skipped).cast(), (bytes - skipped) / page * page, libc::MADV_DONTNEED);
    }
}

/// Chooses between mimalloc and the C library.
struct Uncached;

// SAFETY: A block is freed with the layout of its allocation, so it returns to the allocator that it came from.
unsafe impl GlobalAlloc for Uncached {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if layout.size() <= MAX_MIMALLOC_BYTES { MiMalloc.alloc(layout) } else { System.alloc(layout) } }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if layout.size() <= MAX_MIMALLOC_BYTES {
            unsafe { MiMalloc.dealloc(block, layout) }
        } else {
            note_freed(layout.size());
            unsafe { System.dealloc(block, layout) }
        }
    }
}

/// Puts the thread's cache in front of [`Uncached`].
struct BySize;

// SAFETY: Each call goes to another allocator under the caller's own guarantees. A caller passes a block with the size
// that it was last given, so the block returns to the allocator and the class that it came from.
unsafe impl GlobalAlloc for BySize {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match Class::of(layout) {
            Some(class) => class.allocate(),
            None => unsafe { Uncached.alloc(layout) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.size() <= MAX_SMALL_BYTES {
            let block = unsafe { self.alloc(layout) };
            if !block.is_null() {
                // SAFETY: The block has at least this size.
                unsafe { block.write_bytes(0, layout.size()) };
            }
            return block;
        }
        let block = unsafe { System.alloc_zeroed(layout) };
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        unsafe {
            release_zero_pages(block, layout.size())
        };
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match Class::of(layout) {
            Some(class) => unsafe { class.free(block) },
            None => unsafe { Uncached.dealloc(block, layout) },
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: The caller guarantees that `bytes` is a valid size for this alignment.
        let resized = unsafe { Layout::from_size_align_unchecked(bytes, layout.align()) };
        match (Class::of(layout), Class::of(resized)) {
            (Some(old), Some(new)) if old == new => block,
            (None, None) if layout.size().min(bytes) > MAX_MIMALLOC_BYTES => {
                note_freed(layout.size());
                unsafe { System.realloc(block, layout, bytes) }
            }
            // SAFETY: The blocks do not overlap.
            _ => unsafe {
                let moved = self.alloc(resized);
                if !moved.is_null() {
                    ptr::copy_nonoverlapping(block, moved, layout.size().min(bytes));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, mpsc};
    use std::thread;

    use super::*;

    /// Held by the tests that expire the caches, or depend on their contents.
    pub(crate) static RELEASING: Mutex<()> = Mutex::new(());

    #[test]
    fn blocks_keep_their_content_when_they_are_resized_and_freed_by_other_threads() {
        let (sender, receiver) = mpsc::sync_channel::<(u8, Vec<u8>)>(64);
        let length = |step: usize| 1 + step * step % (2 * MAX_SMALL_BYTES) / (1 + step % 100);
        thread::scope(|scope| {
            for filler in 1..=4 {
                let sender = sender.clone();
                scope.spawn(move || {
                    for step in 0..3_000 {
                        let mut block = vec![0_u8; length(step)];
                        assert!(block.iter().all(|byte| *byte == 0), "a reused block is not zeroed");
                        block.fill(filler);
                        block.resize(length(step + 1), filler);
                        block.shrink_to_fit();
                        sender.send((filler, block.clone())).unwrap();
                    }
                });
            }
            drop(sender);
            for (filler, block) in receiver {
                assert!(block.iter().all(|byte| *byte == filler));
            }
        });
    }

    #[test]
    fn a_block_keeps_its_content_and_alignment_between_the_allocators() {
        #[repr(align(256))]
        struct Aligned(usize);

        let most_small = MAX_MIMALLOC_BYTES / size_of::<Aligned>();
        let mut block: Vec<Aligned> = Vec::new();
        for length in [1, most_small, most_small + 1, 9 * most_small, most_small + 1, most_small, 1] {
            block.truncate(length);
            block.extend((block.len()..length).map(Aligned));
            block.shrink_to_fit();
            assert!(block.as_ptr().is_aligned());
            assert!(block.iter().map(|item| item.0).eq(0..length));
        }
    }

    #[test]
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    fn releasing_zero_pages_spares_the_neighbours_of_a_block() {
        const BYTES: usize = 600_001;
        for start in [1, 16, 4_095, 4_096] {
            let mut memory = [vec![7_u8; start], vec![0; BYTES], vec![7; 8_192]].concat();
            let expected = memory.clone();
            // SAFETY: The range holds zeroes, and is part of a large block.
            unsafe { release_zero_pages(memory.as_mut_ptr().add(start), BYTES) };
            assert!(memory == expected, "a block at {start} changed its neighbours");
        }
    }
}
