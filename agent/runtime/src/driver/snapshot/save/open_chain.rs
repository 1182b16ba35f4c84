//! The chain of incremental snapshots that this process extends.

use protocol::{
    pack::{Blocks, Chain, ExtendedChain},
    registry::ObjectRef,
    time::Moment,
};

/// The chain that this process extends.
#[derive(Debug)]
pub(crate) struct OpenChain {
    /// Its name, which the lock table records together with the member whose turn it is to save.
    pub(crate) name: String,
    pub(crate) inc: u64,
    /// When its base was saved.
    pub(crate) began: Moment,
    /// The newest object, and the digest of the file that the chain makes up to it.
    pub(crate) newest: ObjectRef,
    /// Keys of all objects, the base first.
    pub(crate) keys: Vec<String>,
    pub(crate) grown: Chain,
    pub(crate) blocks: Blocks,
    /// Size of etcd's database in bytes when the newest object was saved.
    pub(crate) database: u64,
    /// The last snapshot had too many changed ranges for a pack, so the next one must be a full file.
    pub(crate) outgrown: bool,
}

impl OpenChain {
    /// The figures that decide whether the chain is extended further.
    pub(crate) fn known(&self) -> ExtendedChain<'_> {
        let &Self { ref name, inc, grown, database, outgrown, .. } = self;
        ExtendedChain { name, inc, grown, database, outgrown }
    }
}

/// What a new snapshot does to the chain.
pub(crate) enum ChainStep {
    /// Nothing: it is a full file outside any chain.
    None,
    /// It begins a new chain.
    Base(Box<OpenChain>),
    /// It adds a pack to the chain.
    Pack {
        /// Key of the pack, and the digest of the file that the chain makes with it.
        newest: ObjectRef,
        /// Bytes that are stored for the pack.
        bytes: u64,
        /// Size of etcd's database in bytes.
        database: u64,
    },
}

impl ChainStep {
    /// Updates the chain, once the snapshot's manifest is written.
    pub(crate) fn join(self, chain: &mut Option<OpenChain>) {
        match (self, chain) {
            (Self::Base(mut base), chain) => {
                base.blocks.keep();
                *chain = Some(*base);
            }
            (Self::Pack { newest, bytes, database }, Some(chain)) => {
                chain.blocks.keep();
                chain.keys.push(newest.key.clone());
                chain.newest = newest;
                chain.grown.packs += 1;
                chain.grown.bytes += bytes;
                chain.database = database;
            }
            (Self::Pack { .. } | Self::None, _) => {}
        }
    }
}
