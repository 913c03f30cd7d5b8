//! Grows a connection's input buffer within the memory pool.

use bytes::BytesMut;
use tollgate_api_service::{FREE_BYTES, HeldBytes};

/// Minimum free capacity for a read.
const READ_BYTES: usize = 4 << 10;

/// Prepares for a read of a request that lacks at most `missing_bytes`. Returns `false` if the pool is exhausted.
#[inline]
pub(super) fn reserve(buffer: &mut BytesMut, missing_bytes: usize, held: &mut HeldBytes<'_>) -> bool {
    buffer.try_reclaim(missing_bytes.min(READ_BYTES)) || grow(buffer, missing_bytes, held)
}

/// Charges the whole capacity: the allocator reuses resident memory, so the unused part is not free.
fn grow(buffer: &mut BytesMut, missing_bytes: usize, held: &mut HeldBytes<'_>) -> bool {
    let doubled = (buffer.len() + READ_BYTES).next_power_of_two();
    let capacity = match buffer.len().checked_add(missing_bytes).filter(|_| !buffer.is_empty()) {
        Some(end) => end.min(2 * doubled).max(FREE_BYTES),
        None => doubled,
    };
    if held.grow_to(capacity).is_err() {
        return false;
    }
    let mut grown = BytesMut::with_capacity(capacity);
    grown.extend_from_slice(buffer);
    *buffer = grown;
    true
}

#[cfg(test)]
mod tests {
    use tollgate_api_service::MemoryPool;

    use super::*;

    #[test]
    fn capacity_follows_the_received_bytes_and_is_charged_in_full() {
        for (length, missing_bytes, capacity) in [
            (0, usize::MAX, READ_BYTES),
            (100, 32 << 20, FREE_BYTES),
            (20_000, usize::MAX, 32 << 10),
            (20_000, 32 << 20, 64 << 10),
            (20_000, 5, 20_005),
        ] {
            let mut buffer = BytesMut::zeroed(length);
            let is_free = reserve(&mut buffer, missing_bytes, &mut MemoryPool::new(capacity - 1).nothing());
            assert_eq!(is_free, capacity <= FREE_BYTES);
            assert!(reserve(&mut buffer, missing_bytes, &mut MemoryPool::new(capacity).nothing()));
            assert_eq!((buffer.len(), buffer.capacity()), (length, capacity));
        }
    }
}
