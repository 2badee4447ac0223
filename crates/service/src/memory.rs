//! The global allocator of every service.
//!
//! mimalloc returns freed memory, whereas glibc keeps each thread's peak. Huge pages are disabled (`no_thp`), because
//! with them an idle service used 10 MB for 2 MB of objects.

/// The global allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
