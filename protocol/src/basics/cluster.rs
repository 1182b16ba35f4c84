//! Identifies clusters, seats, machines and members, and computes quorums.
//!
//! `quorum(5)` is 3: so many voters can commit. `blocking(5)` is 3 too: once so many are fenced, no quorum is
//! possible without a fenced member.

use crate::url::MemberUrl;
use alloc::{collections::BTreeSet, string::String, vec::Vec};
use core::fmt;
use sha1::Digest as _;

/// The number of a seat, which is a member's place in the cluster. Example: of the three nodes in
/// `ETCD_INITIAL_CLUSTER`, sorted by name, the first has seat 0. A machine that replaces another takes over
/// its seat. Seats that are added or renamed later are not in that order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SeatId(pub u8);

/// The id of a machine: its EC2 instance id such as `i-0abc`, the setting `REQUORUM_INSTANCE`, or the content
/// of `/etc/machine-id`. No two machines may have the same (A4).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instance(pub String);

/// The id of one agent process, chosen at random at each start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Nonce(pub String);

/// etcd's id of a member. It changes with each incarnation, because etcd derives it from the cluster's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

/// etcd's id of a cluster. It changes with each incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

/// A SHA-256 digest, such as that of a plan or a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

/// A member's place in the cluster. It stays the same when the cluster is restored or the machine replaced.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Seat {
    /// Its number.
    pub id: SeatId,
    /// `ETCD_NAME` of its member, such as `etcd0`.
    pub name: String,
    /// The URL at which the other members reach it, such as `https://etcd0.example:2380`.
    pub peer_url: String,
    /// The URL at which clients reach it, such as `https://etcd0.example:2379`.
    pub client_url: String,
}

impl Seat {
    /// The seat at another peer URL. Its client URL is that of a seat in `configured` with this peer URL. Otherwise the
    /// client URL gets the new host too, if both URLs had the same host.
    #[must_use]
    pub fn moved_to(&self, peer_url: &str, configured: &[Self]) -> Self {
        let client = MemberUrl::new(&self.client_url);
        let client_url = match configured.iter().find(|seat| seat.peer_url == peer_url) {
            Some(seat) => seat.client_url.clone(),
            None if client.host == host(&self.peer_url) => {
                alloc::format!("{}", MemberUrl { host: host(peer_url), ..client })
            }
            None => self.client_url.clone(),
        };
        Self { peer_url: peer_url.into(), client_url, ..self.clone() }
    }
}

/// The host of a URL. An IPv6 address keeps its brackets.
pub fn host(url: &str) -> &str {
    MemberUrl::new(url).host
}

/// A voter of one incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// Its seat.
    pub seat_id: SeatId,
    /// Its id in etcd.
    pub id: MemberId,
}

/// How many of `voters` are needed to commit: more than half.
pub const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// How many of `voters` must be fenced so that every quorum contains a fenced one.
pub const fn blocking(voters: usize) -> usize {
    voters - quorum(voters) + 1
}

/// The id that etcd gives to a member that starts with this token: the first 8 bytes of sha1(peer URL +
/// token) ([SRC] membership/member.go computeMemberID).
pub fn member_id(peer_url: &str, token: &str) -> MemberId {
    let mut sha = sha1::Sha1::new();
    sha.update(peer_url.as_bytes());
    sha.update(token.as_bytes());
    MemberId(first_eight(&sha.finalize()))
}

/// The id that etcd gives to a cluster: the first 8 bytes of sha1(sorted member ids) ([SRC]
/// membership/cluster.go genID).
pub fn cluster_id(ids: impl IntoIterator<Item = MemberId>) -> ClusterId {
    let mut sorted: Vec<MemberId> = ids.into_iter().collect();
    sorted.sort_unstable();
    let mut sha = sha1::Sha1::new();
    for id in &sorted {
        sha.update(id.0.to_be_bytes());
    }
    ClusterId(first_eight(&sha.finalize()))
}

fn first_eight(bytes: &[u8]) -> u64 {
    bytes.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
}

impl Digest {
    /// The digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(sha2::Sha256::digest(bytes).into())
    }

    /// Reads 64 lower-case hexadecimal digits; `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.as_bytes();
        if digits.len() != 64 {
            return None;
        }
        let mut out = [0; 32];
        for (byte, pair) in out.iter_mut().zip(digits.chunks_exact(2)) {
            *byte = hex_digit(pair[0])? << 4 | hex_digit(pair[1])?;
        }
        Some(Self(out))
    }

    /// The first 12 hexadecimal digits. Object keys and directory names contain them.
    pub fn short(&self) -> String {
        self.hex().iter().take(12).map(|digit| char::from(*digit)).collect()
    }

    /// Whether `text` has the form that [`Self::short`] gives.
    pub fn is_short(text: &str) -> bool {
        text.len() == 12 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    }

    fn hex(&self) -> [u8; 64] {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        core::array::from_fn(|at| {
            let byte = self.0[at / 2];
            DIGITS[usize::from(if at % 2 == 0 { byte >> 4 } else { byte & 0xf })]
        })
    }
}

fn hex_digit(digit: u8) -> Option<u8> {
    match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(core::str::from_utf8(&self.hex()).unwrap_or_default())
    }
}
impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
impl fmt::Display for SeatId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}
impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}
impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The sorted ids of a configuration's members.
pub(crate) fn ids_of(members: &[Member]) -> Vec<MemberId> {
    Vec::from_iter(BTreeSet::from_iter(members.iter().map(|member| member.id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_of_three_voters_block_and_five_of_nine() {
        let blocking: Vec<usize> = (3..=9).map(blocking).collect();
        assert_eq!(blocking, [2, 2, 3, 3, 4, 4, 5]);
    }

    #[test]
    fn a_blocking_number_is_the_least_that_meets_every_quorum() {
        for voters in 1..=crate::limits::SLOTS_MAX {
            assert!(voters - blocking(voters) < quorum(voters), "{voters}");
            assert!(voters - (blocking(voters) - 1) >= quorum(voters), "{voters}: least");
        }
    }

    #[test]
    fn a_digest_is_parsed_from_its_text() {
        let digest = Digest::of(b"etcd");
        assert_eq!(Digest::parse(&alloc::format!("{digest}")), Some(digest));
        assert_eq!(Digest::parse("00"), None);
        assert_eq!(Digest::parse(&"Z".repeat(64)), None);
    }
}
