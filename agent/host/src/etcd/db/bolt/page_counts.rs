//! Checks the page counts of a database before `etcdutl` reads it. That tool visits every overflow page that a page
//! claims, and follows a cycle for ever.

use super::{
    BRANCH, BUCKET, Database, ELEMENT, HEADER, IS_BUCKET, LEAF, children, elements, long, number,
    short,
};
use std::io;

/// The freelist of a database that stores none.
const NO_FREELIST: u64 = u64::MAX;

impl Database {
    /// Checks that each page in use lies inside the file and is used once. It does not read large values.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub(crate) fn check_page_counts(&self) -> io::Result<()> {
        if self.used() > self.file.metadata()?.len() {
            return Err(self.damaged("it is truncated"));
        }
        let mut is_used = vec![false; self.meta.pages as usize];
        if self.meta.freelist != NO_FREELIST {
            self.claim(self.meta.freelist, &mut is_used)?;
        }
        let damaged = || self.damaged("a page is damaged");
        let mut open = vec![self.meta.root];
        while let Some(id) = open.pop() {
            let first = self.claim(id, &mut is_used)?;
            match short(&first, 8) {
                BRANCH => {
                    for child in children(&self.with_overflow(id, first)?.bytes) {
                        open.push(child.ok_or_else(damaged)?.1);
                    }
                }
                LEAF if may_have_buckets(&first) => {
                    let page = self.with_overflow(id, first)?;
                    open.extend(bucket_roots(&page.bytes).ok_or_else(damaged)?);
                }
                LEAF => {}
                _ => return Err(self.damaged("a page has the wrong type")),
            }
        }
        Ok(())
    }

    /// Marks page `id` and its overflow pages as used, and returns the page without them.
    fn claim(&self, id: u64, is_used: &mut [bool]) -> io::Result<Vec<u8>> {
        let outside = || self.damaged(&format!("page {id} reaches beyond the database"));
        let rest = is_used.get_mut(id as usize..).ok_or_else(outside)?;
        let mut first = vec![0; self.meta.page];
        self.read(&mut first, id * self.meta.page as u64)?;
        let own = rest.get_mut(..=number(&first, 12) as usize).ok_or_else(outside)?;
        if own.contains(&true) {
            return Err(self.damaged(&format!("page {id} is used twice")));
        }
        own.fill(true);
        Ok(first)
    }
}

/// Whether an element of a leaf is a bucket, or lies in an overflow page.
fn may_have_buckets(leaf: &[u8]) -> bool {
    let flags = |index| leaf.get(HEADER + ELEMENT * index);
    (0..usize::from(short(leaf, 10)))
        .any(|index| flags(index).is_none_or(|it| u32::from(*it) & IS_BUCKET != 0))
}

/// The root pages of the buckets in a leaf; `None` if it is damaged.
fn bucket_roots(leaf: &[u8]) -> Option<Vec<u64>> {
    let mut roots = Vec::new();
    for element in elements(leaf) {
        let (flags, _, value) = element?;
        if flags & IS_BUCKET != 0 {
            match long(value.get(..BUCKET)?, 0) {
                0 => (short(value.get(BUCKET..BUCKET + HEADER)?, 8) == LEAF).then_some(())?,
                root => roots.push(root),
            }
        }
    }
    Some(roots)
}

#[cfg(test)]
mod tests {
    use crate::etcd::db::bolt::tests::{PAGE, database};
    use std::{fs::File, os::unix::fs::FileExt as _};

    #[test]
    fn pages_outside_the_file_and_cycles_are_refused() {
        let branch_to = |id: u64| [&[1, 0, 1, 0][..], &[0; 12], &id.to_le_bytes()].concat();
        for (at, bytes, cause) in [
            (3 * PAGE + 12, vec![0xff; 4], "page 3 reaches beyond"),
            (2 * PAGE + 12, vec![1], "page 3 is used twice"),
            (3 * PAGE + 8, branch_to(3), "page 3 is used twice"),
            (3 * PAGE + 8, branch_to(u64::MAX), "reaches beyond"),
        ] {
            let dir = tempfile::tempdir().expect("a directory");
            let database = database(dir.path(), b"3.6.0", b"3.6.0");
            database.check_page_counts().expect("it is intact");
            let file = File::options().write(true).open(&database.path).expect("opened");
            file.write_all_at(&bytes, at as u64).expect("written");
            let why = database.check_page_counts().expect_err(cause).to_string();
            assert!(why.contains(cause), "{why}");
        }
    }
}
