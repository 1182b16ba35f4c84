//! Grows the lists that have an entry for each page or revision of a database.

use alloc::vec::Vec;

/// glibc keeps freed blocks of up to 32 MiB for the thread that allocated them, so memory would grow with the number of
/// cores (mallopt(3), `M_MMAP_THRESHOLD`). Larger ones go back to the system, and pages that are never written cost
/// nothing.
pub const RETURNED_BYTES: usize = 33 << 20;
/// What an allocator may keep of a list.
const SMALL_BYTES: usize = 256 << 10;

/// Like [`Vec::push`], but skips the capacities that would not go back to the system.
pub fn push<T>(list: &mut Vec<T>, entry: T) {
    if list.len() == list.capacity() && size_of_val(list.as_slice()) >= SMALL_BYTES {
        list.reserve(RETURNED_BYTES / size_of::<T>());
    }
    list.push(entry);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_small_or_goes_back_to_the_system() {
        let mut list = Vec::new();
        for _ in 0..100_000 {
            push(&mut list, [0_u8; 24]);
            assert!(!(2 * SMALL_BYTES..RETURNED_BYTES).contains(&(24 * list.capacity())));
            assert!(24 * list.capacity() <= RETURNED_BYTES + 2 * SMALL_BYTES);
        }
    }
}
