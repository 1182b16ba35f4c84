//! Holds the parts of one upload or download in a few buffers, which are used again and again.

use bytes::Bytes;
use protocol::large_list::RETURNED_BYTES;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The buffers that are not in use.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartBuffers(Arc<Mutex<Vec<Vec<u8>>>>);

/// A buffer in use.
struct Lent {
    bytes: Vec<u8>,
    owner: PartBuffers,
}

impl PartBuffers {
    /// An empty buffer with room for a part.
    pub(crate) fn take(&self) -> Vec<u8> {
        self.unused().pop().unwrap_or_else(|| Vec::with_capacity(RETURNED_BYTES))
    }

    /// The bytes of a buffer, which comes back once nobody needs them.
    pub(crate) fn lend(&self, bytes: Vec<u8>) -> Bytes {
        Bytes::from_owner(Lent { bytes, owner: self.clone() })
    }

    fn unused(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        self.bytes.clear();
        self.owner.unused().push(std::mem::take(&mut self.bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_comes_back_empty_once_its_last_slice_is_dropped() {
        let buffers = PartBuffers::default();
        let mut first = buffers.take();
        first.extend_from_slice(b"part");
        let place = first.as_ptr();
        let end = buffers.lend(first).slice(2..);
        assert!(buffers.unused().is_empty());
        assert_eq!(end, b"rt"[..]);
        drop(end);
        let again = buffers.take();
        assert_eq!((again.as_ptr(), again.len()), (place, 0));
    }
}
