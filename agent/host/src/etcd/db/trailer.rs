//! Checks the SHA-256 that etcd appends to a snapshot, while the snapshot is received in chunks of any size.
//! This is the only end-to-end check of a bbolt file, and gRPC reports no error if a stream was cut short.

use agent_ports::{chunk_source::SizeAndDigest, sha256::Sha256};

/// Length of the digest at the end ([SRC] v3rpc/maintenance.go Snapshot).
const TRAILER: usize = 32;
/// A database is whole pages of at least this many bytes ([SRC] etcdutl snapshot restore).
const PAGE: u64 = 512;

/// The last bytes of a stream and the digest of all before them.
#[derive(Default)]
pub struct TrailerCheck {
    sha: Sha256,
    tail: Vec<u8>,
    size: u64,
}

impl TrailerCheck {
    /// Takes the next bytes of the stream.
    pub fn take(&mut self, bytes: &[u8]) {
        self.size += bytes.len() as u64;
        if let Some(body) = bytes.len().checked_sub(TRAILER) {
            self.sha.update(&self.tail);
            self.sha.update(&bytes[..body]);
            self.tail = bytes[body..].to_vec();
            return;
        }
        self.tail.extend_from_slice(bytes);
        let body = self.tail.len().saturating_sub(TRAILER);
        self.sha.update(&self.tail[..body]);
        self.tail.drain(..body);
    }

    /// Size and digest of all received bytes, including the trailer.
    pub fn moved(&self) -> SizeAndDigest {
        let mut sha = self.sha.clone();
        sha.update(&self.tail);
        SizeAndDigest { size: self.size, sha256: sha.digest() }
    }

    /// Checks that the snapshot is complete.
    pub fn finish(&self) -> Result<(), String> {
        let size = self.size;
        if size <= TRAILER as u64 || size % PAGE != TRAILER as u64 {
            return Err(format!(
                "its size, {size} bytes, is not a whole number of pages plus a SHA-256"
            ));
        }
        if self.sha.digest().0[..] != self.tail {
            return Err(format!("the SHA-256 at the end of its {size} bytes does not match"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::cluster::Digest;

    fn snapshot() -> Vec<u8> {
        let mut bytes: Vec<u8> = (0..1024_u32).map(|i| (i % 251) as u8).collect();
        let digest = Digest::of(&bytes).0;
        bytes.extend_from_slice(&digest);
        bytes
    }

    fn check(bytes: &[u8], chunk_size: usize) -> Result<SizeAndDigest, String> {
        let mut trailer = TrailerCheck::default();
        bytes.chunks(chunk_size).for_each(|part| trailer.take(part));
        trailer.finish().map(|()| trailer.moved())
    }

    #[test]
    fn the_digest_matches_for_any_chunk_size() {
        for chunk_size in [1, 31, 32, 33, 500, 4096] {
            let whole = SizeAndDigest { size: 1056, sha256: Digest::of(&snapshot()) };
            assert_eq!(check(&snapshot(), chunk_size), Ok(whole), "chunks of {chunk_size}");
        }
    }

    #[test]
    fn a_flipped_bit_a_lost_trailer_and_a_lost_page_are_detected() {
        let whole = snapshot();
        for at in [0, 700, 1055] {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            assert!(check(&flipped, 64).is_err(), "byte {at}");
        }
        assert!(check(&whole[..1024], 64).is_err(), "no trailer");
        assert!(check(&whole[512..], 64).is_err(), "no first page");
        assert!(check(&whole[1024..], 64).is_err(), "a trailer alone");
        assert!(TrailerCheck::default().finish().is_err(), "nothing");
    }
}
