//! Chooses between the timers of a release and short ones for tests, and says how long tests wait with them.
//! Real agents get the choice as `REQUORUM_TIMERS`.

use protocol::{limits::Timers, time::Span};
use std::time::Duration;

/// A named profile of timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Short timers, for tests.
    Quick,
    /// The timers of a release.
    Production,
}

impl Pace {
    /// The name in `REQUORUM_TIMERS` and on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Quick => "quick",
            Self::Production => "production",
        }
    }

    /// The timers of this profile.
    pub const fn timers(self) -> Timers {
        match self {
            Self::Quick => Timers::QUICK,
            Self::Production => Timers::PRODUCTION,
        }
    }

    /// How many times longer everything takes than with the quick timers, measured by T_confirm.
    pub const fn stretch(self) -> u64 {
        self.timers().confirm.0 / Timers::QUICK.confirm.0
    }

    /// The longest wait of a drill: twice the timers that a recovery may have to wait for, and a minute for a
    /// busy machine.
    pub const fn patience(self) -> Duration {
        let t = self.timers();
        let way = t.confirm.0 + t.permanent.0 + t.fence.0 + t.restore.0 + t.recover.0 + t.replace.0;
        Duration::from_millis(way * 2 + 60_000)
    }

    /// All timers in one line.
    pub fn describe(self) -> String {
        let t = self.timers();
        let pairs = [
            ("poll", t.poll),
            ("vote", t.vote),
            ("lin", t.lin),
            ("confirm", t.confirm),
            ("gather", t.gather),
            ("permanent", t.permanent),
            ("fence", t.fence),
            ("hurry", t.hurry),
            ("lease", t.lease_ttl),
            ("renew", t.lease_renew),
            ("margin", t.lease_margin),
            ("gap", t.gap),
            ("restore", t.restore),
            ("recover", t.recover),
            ("replace", t.replace),
            ("snapshot", t.snapshot),
            ("alone", t.alone),
            ("reconcile", t.reconcile),
            ("calm", t.calm),
            ("slow poll", t.slow_poll),
            ("slow vote", t.slow_vote),
        ];
        let words: Vec<String> =
            pairs.iter().map(|(name, span)| format!("{name} {}", seconds(*span))).collect();
        format!("pace {}: {} (seconds)", self.name(), words.join(", "))
    }
}

/// Converts a span of the agents' timers.
pub const fn lasting(span: Span) -> Duration {
    Duration::from_millis(span.0)
}

fn seconds(span: Span) -> String {
    let text = format!("{}.{:03}", span.0 / 1000, span.0 % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
