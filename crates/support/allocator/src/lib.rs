//! The global allocator of a node: jemalloc, with its settings. A program selects it by `use tollgate_allocator as _;`.
//!
//! The settings are compiled in. In cargo's configuration they would be lost, because `cargo install --git` does not read it.

/// jemalloc takes long to build, but it sizes and releases the segments of bucket tables by the page. With mimalloc or
/// the C library, a million buckets take up to twice the memory.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Free memory returns to the system within a second, not ten. The segments of bucket tables are thousands of large
/// allocations: they get no page of padding, and threads do not cache those that a table has outgrown.
// SAFETY: jemalloc declares this symbol as a weak `const char *`. It points to a static string that ends in NUL.
#[expect(unsafe_code, reason = "jemalloc reads its settings from a symbol of this name")]
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static SETTINGS: &[u8; 58] = b"dirty_decay_ms:1000,cache_oblivious:false,tcache_max:8192\0";
