//! Draws the settings and faults of one round. They depend only on seed, round and cluster size, so a round can be
//! run again by itself.

use super::histories::History;
use crate::{
    host::Wipe,
    scenarios::damage::{Damage, EVERY},
};
use fastrand::Rng;

/// Where the second fault strikes: the phases of a restore, the time before them, and a member's replacement.
/// Consecutive rounds take them in turn.
pub(super) const POINTS: [&str; 10] = [
    "confirming",
    "committed",
    "fencing",
    "restoring",
    "aborted",
    "starting",
    "replacing",
    "verifying",
    "open",
    "healing",
];
/// The second episode begins with what the first one left: old members, fence markers, damaged snapshots.
const EPISODES: usize = 2;

/// Machines by index.
type Machines = Vec<usize>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Injection {
    KillEtcd(Machines),
    FreezeEtcd(Machines),
    KillAgent(Machines),
    FreezeAgent(Machines),
    FreezeMachine(Machines),
    PowerOff(Machines),
    Wipe(Machines, Wipe),
    /// One byte of each log is changed, so many percent of the way through it.
    DamageLog(Machines, usize),
    /// The machines are destroyed, and new ones get their addresses.
    Destroy(Machines),
    CutBucket,
    CutTable,
    /// No member reaches another. The agents still reach the stores.
    CutLink,
    /// Requests to both stores are applied, but not answered.
    LoseAnswers(u32),
    /// One call in so many gets 503.
    SlowDown(usize),
    /// One call in so many gets 403.
    Deny(usize),
    /// Hits the source of the restore, or the newest snapshot if there is no plan yet.
    DamageSnapshot(Damage),
    DamageObject(String),
    Command(usize, String),
    /// A rollback to the newest snapshot, which discards the writes since.
    RollBack(usize),
    /// `requorum remove`. The operator lets the node join again.
    Remove(usize),
    Diverge(ManualWork),
    /// The machine is destroyed, and an unrelated etcd has its address for a time.
    ReuseAddress(usize),
    /// These agents are killed, and another node loses its disk and claims that their machines are gone.
    AttestLive(Machines),
}

/// How somebody makes a second history with etcd's own tools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ManualWork {
    pub(super) method: Method,
    pub(super) on: Machines,
    pub(super) same_token: bool,
    pub(super) left: Left,
    pub(super) others: Others,
    pub(super) wanted: History,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// `--force-new-cluster`.
    Force,
    /// `etcdutl snapshot restore`.
    Restore,
    /// A start with empty data directories.
    Rebuild,
}

/// The state in which the agents find the diverged members. Those that were started have accepted writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Left {
    Unstarted,
    Stopped,
    Running,
}

/// The state of the other machines during the manual work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Others {
    Running,
    Off,
    Wiped,
    Destroyed,
}

/// What the last episode harms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Harm {
    /// A lifecycle rule deletes all snapshots.
    Expired,
    /// The base of the newest snapshot.
    Base(Damage),
    /// They get keys of their own.
    Keys(Machines),
    /// They may not read the data of snapshots.
    Permissions(Machines),
    /// A file takes the place of the scratch directory.
    Directories(Machines),
    /// etcdutl is removed.
    NoTools(Machines),
    /// etcdutl tells its version, and restores nothing.
    BrokenTools(Machines),
}

/// A fault, and the seconds until it ends if it is temporary.
pub(super) type Timed = (Injection, u64);

/// The faults between two healthy states.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Episode {
    pub(super) before: Vec<Timed>,
    /// Starts the recovery.
    pub(super) first: Timed,
    /// Strike together at the round's point.
    pub(super) second: Vec<Timed>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Script {
    pub(super) point: &'static str,
    pub(super) settings: Vec<(&'static str, &'static str)>,
    /// How many revisions a restore may lose without asking.
    pub(super) max_loss: Option<u64>,
    pub(super) episodes: Vec<Episode>,
    /// The episodes of witness mode. They destroy no data, so no write may be lost.
    pub(super) outages: Vec<Episode>,
    /// A link that stays cut beyond the failover, while the others try to rejoin. It needs halves.
    pub(super) cut_link: Option<Episode>,
    pub(super) harm: Harm,
}

impl Script {
    pub(super) fn draw(seed: u64, round: u64, members: usize, witness: bool) -> Self {
        let mut rng = Rng::with_seed(Rng::with_seed(seed).u64(..) ^ round).fork();
        let point = POINTS[(seed.wrapping_add(round) % POINTS.len() as u64) as usize];
        let (mut settings, max_loss) = match rng.u8(..3) {
            0 => (vec![("REQUORUM_MODE", "ask")], Some(0)),
            1 => (vec![("REQUORUM_MAX_LOSS", "10")], Some(10)),
            _ => (Vec::new(), None),
        };
        // a prepared restore skips these phases
        if matches!(point, "starting" | "verifying") || rng.u8(..3) == 0 {
            settings.push(("REQUORUM_PREPARE", "off"));
        }
        if rng.bool() {
            settings.push(("REQUORUM_SNAPSHOT_FORMAT", "full"));
        }
        let mut dice = Dice { rng, members, point };
        let mut episodes = Vec::from_iter((0..EPISODES).map(|_| dice.episode()));
        if round % 4 != 1 {
            let at = dice.rng.usize(..EPISODES);
            episodes[at] = dice.diverging(seed.wrapping_add(round), at == 0);
            dice.add_mistakes(&mut episodes[(at + 1) % EPISODES]);
        }
        let harm = dice.harm(seed.wrapping_add(round));
        let outages = (0..EPISODES).filter(|_| witness).map(|_| dice.site_outage()).collect();
        let cut_link = (witness && members.is_multiple_of(2)).then(|| Episode {
            before: Vec::new(),
            first: (Injection::CutLink, dice.one_of(&[20, 30, 45])),
            second: Vec::new(),
        });
        Self { point, settings, max_loss, episodes, outages, cut_link, harm }
    }
}

struct Dice {
    rng: Rng,
    members: usize,
    point: &'static str,
}

impl Dice {
    fn episode(&mut self) -> Episode {
        let before = (0..self.rng.u8(..3)).map(|_| self.minor()).collect();
        Episode { before, first: self.first(), second: self.second() }
    }

    fn site_outage(&mut self) -> Episode {
        let (half, some, one) =
            (self.machines(self.members / 2), self.some(), self.rng.usize(..self.members));
        let away = Injection::Command(one, "away".into());
        let before = Vec::from_iter((self.rng.u8(..3) == 0).then_some((away, 0)));
        let first = self.one_of(&[Injection::PowerOff, Injection::FreezeMachine])(half);
        let second = match self.rng.u8(..8) {
            0 | 1 => Injection::PowerOff(some),
            2 => Injection::FreezeMachine(some),
            3 => Injection::KillAgent(some),
            4 => Injection::KillEtcd(some),
            5 => Injection::CutTable,
            6 => Injection::LoseAnswers(self.rng.u32(1..20)),
            _ => Injection::Command(one, self.one_of(&["away", "abort"]).into()),
        };
        Episode {
            before,
            first: (first, self.one_of(&[5, 10, 25])),
            second: vec![(second, self.seconds())],
        }
    }

    /// An episode with two histories. Its second fault destroys no data, so that both must stay whole.
    fn diverging(&mut self, turn: u64, is_first: bool) -> Episode {
        let work = self.manual_work(turn);
        let one = work.on[0];
        let some = self.some();
        let second = match self.rng.u8(..12) {
            0 => Injection::KillAgent(some),
            1 => Injection::PowerOff(some),
            2 => Injection::LoseAnswers(self.rng.u32(1..20)),
            3 => Injection::Remove(one),
            // After an earlier restore, an undo would bring back a third history.
            4 | 5 if is_first => Injection::Command(one, "restore --undo --because drill".into()),
            _ => self.mistimed(one),
        };
        Episode {
            before: Vec::new(),
            first: (Injection::Diverge(work), self.one_of(&[0, 1, 3, 10])),
            second: vec![(second, self.seconds())],
        }
    }

    /// Consecutive rounds take the kinds in turn.
    fn manual_work(&mut self, turn: u64) -> ManualWork {
        use Others::{Destroyed, Off, Running, Wiped};
        let either = self.one_of(&[Method::Restore, Method::Restore, Method::Rebuild]);
        let (method, count, others) = match turn % 7 {
            0 => (Method::Force, 1, &[Running, Running, Off][..]),
            1 => (Method::Restore, self.members, &[Off][..]),
            2 => (Method::Force, 1, &[Wiped, Destroyed][..]),
            3 => (either, self.members / 2 + 1, &[Off, Off, Wiped][..]),
            4 => (Method::Rebuild, self.members, &[Off][..]),
            5 => (either, 1, &[Running, Off][..]),
            _ => (either, 1, &[Wiped, Destroyed][..]),
        };
        let states = [Left::Unstarted, Left::Stopped, Left::Running];
        ManualWork {
            method,
            on: self.machines(count),
            same_token: self.rng.bool(),
            left: self.one_of(&states[usize::from(method != Method::Restore)..]),
            others: self.one_of(others),
            wanted: self.one_of(&[History::Recorded, History::Diverged]),
        }
    }

    /// Consecutive rounds take the kinds in turn.
    fn harm(&mut self, turn: u64) -> Harm {
        let some = self.some();
        match turn % 9 {
            0 | 5 => Harm::Expired,
            1 | 7 => Harm::Base(self.one_of(&EVERY)),
            2 => Harm::Keys(some),
            3 => Harm::Permissions(some),
            4 => Harm::Directories(some),
            6 => Harm::NoTools(some),
            _ => Harm::BrokenTools(some),
        }
    }

    /// Adds manual work that makes no second history.
    fn add_mistakes(&mut self, episode: &mut Episode) {
        let one = self.rng.usize(..self.members);
        let fault = match self.rng.u8(..3) {
            0 => (Injection::ReuseAddress(one), self.one_of(&[8, 15, 25])),
            1 => (
                Injection::AttestLive(self.machines((self.members / 2 + 1).min(self.members - 1))),
                0,
            ),
            _ => return episode.second.push((self.mistimed(one), 0)),
        };
        episode.before.insert(0, fault);
    }

    fn mistimed(&mut self, at: usize) -> Injection {
        let keep = format!("restore --keep {} --because drill", crate::cluster::name(at));
        let lines = [
            &keep,
            "restore --because drill",
            "join",
            "replace",
            "abort",
            "pause --because drill",
            "save",
        ];
        Injection::Command(at, self.one_of(&lines).into())
    }

    /// A fault whose recovery normally passes the round's point.
    fn first(&mut self) -> Timed {
        let count = if self.point == "replacing" { 1 } else { self.members / 2 + 1 };
        let (victims, all) = (self.machines(count), self.machines(self.members));
        let fault = match (self.point, self.rng.u8(..8)) {
            ("aborted", _) => return (Injection::FreezeEtcd(victims), 20),
            (_, 0) => Injection::Destroy(victims),
            ("replacing", 3) | (_, 7) => Injection::DamageLog(victims, self.rng.usize(..80)),
            (_, 3) => Injection::DamageLog(all, self.rng.usize(..80)),
            ("replacing", _) | (_, 4..) => Injection::Wipe(victims, self.wipe()),
            ("confirming", _) | (_, 2..) => Injection::Wipe(all, self.wipe()),
            (_, 1) => Injection::RollBack(self.rng.usize(..self.members)),
        };
        (fault, self.seconds())
    }

    fn second(&mut self) -> Vec<Timed> {
        let some = self.some();
        match self.rng.u8(..10) {
            0 | 1 => vec![(Injection::Wipe(some, self.wipe()), self.seconds())],
            2 => vec![(Injection::Destroy(self.machines(1)), self.seconds())],
            // Restarted agents have to download the snapshot again.
            3 | 4 => {
                vec![(self.damage(), 0), (Injection::KillAgent(self.machines(self.members)), 0)]
            }
            5 | 6 => vec![self.minor(), self.minor()],
            _ => vec![self.minor()],
        }
    }

    /// A fault that destroys no member's data.
    fn minor(&mut self) -> Timed {
        let (some, one) = (self.some(), self.rng.usize(..self.members));
        let fault = match self.rng.u8(..18) {
            0 => Injection::KillEtcd(some),
            1 => Injection::FreezeEtcd(some),
            2 => Injection::KillAgent(some),
            3 => Injection::FreezeAgent(some),
            4 => Injection::FreezeMachine(some),
            5 => Injection::PowerOff(some),
            6 => Injection::CutBucket,
            7 => Injection::CutTable,
            8 => Injection::LoseAnswers(self.rng.u32(1..20)),
            9 => Injection::SlowDown(self.rng.usize(1..4)),
            10 => Injection::Deny(self.rng.usize(1..4)),
            11 => self.damage(),
            12 => Injection::DamageObject(
                self.one_of(&[format!("votes/{one}.json"), "history.json".into()]),
            ),
            13 => Injection::Remove(one),
            _ => Injection::Command(
                one,
                self.one_of(&[
                    "pause --because drill",
                    "abort",
                    "replace",
                    "save",
                    "compact",
                    "defrag",
                    "restore --because drill",
                    "restore --rollback --because drill",
                    "restore --undo --because drill",
                ])
                .into(),
            ),
        };
        (fault, self.seconds())
    }

    fn damage(&mut self) -> Injection {
        Injection::DamageSnapshot(self.one_of(&EVERY))
    }

    fn wipe(&mut self) -> Wipe {
        self.one_of(&[Wipe::Data, Wipe::Data, Wipe::DataAndState, Wipe::Log])
    }

    /// With the quick timers: shorter than a lease, longer than one, or longer than any wait for a machine.
    fn seconds(&mut self) -> u64 {
        self.one_of(&[1, 1, 2, 3, 4, 5, 6, 8, 10, 25])
    }

    fn some(&mut self) -> Machines {
        let count = self.one_of(&[1, 1, self.members / 2 + 1, self.members]);
        self.machines(count)
    }

    fn machines(&mut self, count: usize) -> Machines {
        self.rng.choose_multiple(0..self.members, count)
    }

    fn one_of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.rng.usize(..all.len())].clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_depends_only_on_its_numbers() {
        assert_eq!(Script::draw(7, 3, 3, false), Script::draw(7, 3, 3, false));
        assert_ne!(Script::draw(7, 3, 3, false), Script::draw(8, 2, 3, false));
    }

    #[test]
    fn consecutive_rounds_cover_all_points() {
        let drawn: Vec<_> =
            (1..=POINTS.len() as u64).map(|round| Script::draw(7, round, 5, false).point).collect();
        assert!(POINTS.iter().all(|point| drawn.contains(point)), "{drawn:?}");
    }
}
