//! Each thread's stacks of recently freed small blocks.
//!
//! mimalloc uses up a page before it reuses the blocks that were freed in it, so most of its blocks have left the CPU
//! cache. A stack returns the block that was touched last.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::{MAX_SMALL_BYTES, Uncached};

/// The alignment of all cached blocks, and the step between the smallest sizes.
const ALIGN: usize = 16;

const CLASSES: usize = 32;

/// The block size of each class. These are mimalloc's own sizes, so only blocks of up to 8 bytes grow.
static SIZES: [u16; CLASSES] = {
    let (mut sizes, mut class) = ([0; CLASSES], 0);
    while class < CLASSES {
        sizes[class] = if class < 8 { (class + 1) * ALIGN } else { (5 + class % 4) << (class / 4 + 3) } as u16;
        class += 1;
    }
    assert!(sizes[CLASSES - 1] as usize == MAX_SMALL_BYTES);
    sizes
};

/// The smallest class for each size, in steps of [`ALIGN`].
static CLASS_OF: [u8; MAX_SMALL_BYTES / ALIGN + 1] = {
    let (mut classes, mut step, mut class) = ([0; _], 0, 0);
    while step < classes.len() {
        class += (step * ALIGN > SIZES[class] as usize) as usize;
        classes[step] = class as u8;
        step += 1;
    }
    classes
};

/// Maximum bytes in one stack, which makes 1 MiB for a thread. Further blocks return to their allocator.
const MAX_STACK_BYTES: usize = 32 << 10;

/// Counts the calls of [`expire`].
static EPOCH: AtomicU32 = AtomicU32::new(0);

thread_local! {
    static CACHE: Cache = const { Cache::new() };
}

/// Makes each thread empty its stacks and give up its free pages when it next frees a block. A cached block keeps its
/// whole page resident.
pub(crate) fn expire() {
    EPOCH.fetch_add(1, Ordering::Relaxed);
}

/// A size class. All of its blocks have the same layout.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Class(usize);

impl Class {
    /// Returns the smallest class that fits `layout`, if there is one.
    #[inline]
    pub(crate) fn of(layout: Layout) -> Option<Self> {
        let class = CLASS_OF.get(layout.size().div_ceil(ALIGN)).filter(|_| layout.align() <= ALIGN)?;
        Some(Self(usize::from(*class) % CLASSES))
    }

    /// Returns a block of this class, or null if memory is exhausted.
    #[inline]
    pub(crate) fn allocate(self) -> *mut u8 {
        let cached = CACHE.try_with(|cache| cache.pop(self)).ok().flatten();
        cached.unwrap_or_else(|| self.allocate_uncached())
    }

    /// Frees a block, on any thread.
    ///
    /// # Safety
    /// The caller owns `block`, which came from [`Class::allocate`] of this class, and does not use it again.
    #[inline]
    pub(crate) unsafe fn free(self, block: *mut u8) {
        // SAFETY: The caller guarantees the class. The cache is gone only while its thread exits.
        unsafe {
            if CACHE.try_with(|cache| cache.push(self, block)) != Ok(true) {
                self.free_uncached(block);
            }
        }
    }

    fn allocate_uncached(self) -> *mut u8 {
        // SAFETY: No class has a size of zero.
        unsafe { Uncached.alloc(self.layout()) }
    }

    /// # Safety
    /// See [`Class::free`].
    unsafe fn free_uncached(self, block: *mut u8) {
        // SAFETY: `allocate_uncached` has used the same layout.
        unsafe { Uncached.dealloc(block, self.layout()) }
    }

    #[inline]
    fn layout(self) -> Layout {
        Layout::from_size_align(SIZES[self.0].into(), ALIGN).expect("a small size has a layout")
    }
}

struct Cache {
    /// The [`EPOCH`] in which the stacks were last emptied.
    epoch: Cell<u32>,
    stacks: [Stack; CLASSES],
}

/// Free blocks of one class. Each begins with the address of the next, or with null.
struct Stack {
    top: Cell<*mut u8>,
    bytes: Cell<usize>,
}

impl Cache {
    const fn new() -> Self {
        Self {
            epoch: Cell::new(0),
            stacks: [const { Stack { top: Cell::new(ptr::null_mut()), bytes: Cell::new(0) } }; _],
        }
    }

    #[inline]
    fn pop(&self, class: Class) -> Option<*mut u8> {
        let Stack { top, bytes } = &self.stacks[class.0];
        let block = Some(top.get()).filter(|block| !block.is_null())?;
        // SAFETY: The stack owns the block, and `push` wrote an address into it.
        top.set(unsafe { block.cast::<*mut u8>().read() });
        bytes.set(bytes.get() - class.layout().size());
        Some(block)
    }

    /// Takes ownership of the block, unless its stack is full.
    ///
    /// # Safety
    /// See [`Class::free`].
    #[inline]
    unsafe fn push(&self, class: Class, block: *mut u8) -> bool {
        let epoch = EPOCH.load(Ordering::Relaxed);
        if self.epoch.get() != epoch {
            self.begin_epoch(epoch);
        }

        let Stack { top, bytes } = &self.stacks[class.0];
        let filled = bytes.get() + class.layout().size();
        if filled <= MAX_STACK_BYTES {
            // SAFETY: Every block is large enough and aligned for an address.
            unsafe { block.cast::<*mut u8>().write(top.replace(block)) };
            bytes.set(filled);
        }
        filled <= MAX_STACK_BYTES
    }

    #[cold]
    fn begin_epoch(&self, epoch: u32) {
        self.epoch.set(epoch);
        self.clear();
        mimalloc::collect(false);
    }

    fn clear(&self) {
        for class in (0..CLASSES).map(Class) {
            while let Some(block) = self.pop(class) {
                // SAFETY: The block is of this class, and has left the stack.
                unsafe { class.free_uncached(block) };
            }
        }
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class_of(bytes: usize) -> Class {
        Class::of(Layout::array::<u8>(bytes).unwrap()).unwrap()
    }

    #[test]
    fn every_small_size_gets_the_smallest_class_that_fits() {
        for bytes in 1..=MAX_SMALL_BYTES {
            assert_eq!(Some(class_of(bytes).0), SIZES.iter().position(|size| usize::from(*size) >= bytes), "{bytes}");
        }
        assert_eq!(Class::of(Layout::array::<u8>(MAX_SMALL_BYTES + 1).unwrap()), None);
        assert_eq!(Class::of(Layout::from_size_align(64, 2 * ALIGN).unwrap()), None);
    }

    #[test]
    fn a_stack_is_bounded_returns_its_latest_block_and_expires() {
        let _no_release = crate::tests::RELEASING.lock();
        let (cache, class) = (Cache::new(), class_of(MAX_STACK_BYTES / 4));
        let blocks = [(); 5].map(|()| class.allocate());
        // SAFETY: Each block is of this class, and is pushed only while the test owns it.
        let push = |block| unsafe { cache.push(class, block) };

        assert_eq!(blocks.map(push), [true, true, true, true, false]);
        assert_eq!(cache.pop(class_of(1)), None);
        assert_eq!(cache.pop(class), Some(blocks[3]));

        expire();
        assert!(push(blocks[4]));
        assert_eq!([cache.pop(class), cache.pop(class)], [Some(blocks[4]), None]);
    }
}
