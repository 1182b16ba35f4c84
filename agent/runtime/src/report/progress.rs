//! Measures how far long work has come, such as a download, for `status` and for the command that waits for it.

use super::units::{duration, size};
use protocol::time::Moment;
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

/// How far a node has come with long work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressDocument {
    /// What it does, such as `downloads the snapshot`.
    pub what: String,
    /// Bytes so far.
    pub done: u64,
    /// Bytes in all; 0 if the work is not counted in bytes.
    pub total: u64,
    /// Milliseconds since it began.
    pub elapsed_ms: u64,
}

impl ProgressDocument {
    /// The bytes per second so far, and the seconds that the rest takes at that rate.
    pub(super) fn estimate(&self) -> Option<(u64, u64)> {
        let rate = self.done.saturating_mul(1000).checked_div(self.elapsed_ms)?;
        // Bytes count once they are in a buffer, so the work may last long after the last one.
        let rest = self.total.checked_sub(self.done).filter(|rest| *rest > 0)?;
        Some((rate, rest.checked_div(rate)?))
    }
}

impl fmt::Display for ProgressDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { what, done, total, elapsed_ms } = self;
        let Some((rate, left)) = self.estimate() else {
            return write!(f, "{what}, for {}", duration(elapsed_ms / 1000));
        };
        let (done, total) = (size(*done.min(total)), size(*total));
        write!(f, "{what}: {done} of {total}, {}/s, {} left", size(rate), duration(left))
    }
}

/// One piece of work. It counts as ended once this is dropped.
#[derive(Debug)]
pub struct MeasuredWork {
    what: &'static str,
    total: u64,
    began: Moment,
    done: AtomicU64,
}

impl MeasuredWork {
    pub(crate) fn set_done(&self, bytes: u64) {
        self.done.store(bytes, Ordering::Relaxed);
    }
}

/// Shows the work that was begun last. Clones show the same.
#[derive(Clone, Debug, Default)]
pub struct ProgressMeter(Arc<Mutex<Weak<MeasuredWork>>>);

impl ProgressMeter {
    pub(crate) fn begin(&self, what: &'static str, total: u64, now: Moment) -> Arc<MeasuredWork> {
        let work = Arc::new(MeasuredWork { what, total, began: now, done: AtomicU64::new(0) });
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(&work);
        work
    }

    /// How far the work is; `None` if there is none.
    pub fn read(&self, now: Moment) -> Option<ProgressDocument> {
        let work = self.0.lock().unwrap_or_else(PoisonError::into_inner).upgrade()?;
        Some(ProgressDocument {
            what: work.what.into(),
            done: work.done.load(Ordering::Relaxed),
            total: work.total,
            elapsed_ms: now.since(work.began).0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_rate_and_time_left_are_shown_until_the_work_ends() {
        let meter = ProgressMeter::default();
        let shown = |at| meter.read(Moment(at)).map(|progress| progress.to_string());
        let work = meter.begin("downloads", 1_000_000_000, Moment(1000));
        assert_eq!(shown(1000).as_deref(), Some("downloads, for 0s"));
        work.set_done(200_000_000);
        let text = "downloads: 200.0 MB of 1.0 GB, 50.0 MB/s, 16s left";
        assert_eq!(shown(5000).as_deref(), Some(text));
        work.set_done(1_000_000_000);
        assert_eq!(shown(6000).as_deref(), Some("downloads, for 5s"));
        drop(work);
        assert_eq!(shown(6000), None);
    }
}
