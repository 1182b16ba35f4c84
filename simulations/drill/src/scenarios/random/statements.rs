//! Judges what `requorum status` prints (S34). At a random moment the faults stop, and all stay unrepaired. Then one
//! statement of a random node is put to the test.

use super::{
    episode::Player,
    lasting::{ALL, LastingFault},
    operator::{Action, is_possible, machine},
    script::Script,
    state::{Outage, Round},
};
use crate::host::Wipe;
use fastrand::Rng;
use futures::future::join_all;
use protocol::{checks::READY_TIMEOUT, time::Span};
use serde::Deserialize as _;
use serde_json::Value;
use sim_pace::lasting;
use sim_stores::trouble::Trouble;
use std::time::{Duration, Instant, SystemTime};
use tokio::time::{sleep, timeout};

const TICK: Duration = Duration::from_millis(250);
/// The exit codes of a command that was refused.
const REFUSED: [i32; 4] = [10, 11, 12, 13];

#[derive(Clone, Debug)]
enum Statement {
    /// So many members serve by this time, in seconds since 1970.
    Serving(usize, u64),
    Protected,
    /// So many voters may fail.
    Spare(usize),
    /// These machines may fail together.
    Site(Vec<usize>),
    /// The command, and its machine.
    FirstChoice(Vec<String>, usize),
}

/// What happens after the lasting fault has become as old as the evidence.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Calm,
    MembersFail,
    MachinesVanish,
}

/// The draws of one round.
pub(super) struct Trial {
    rng: Rng,
    pub(super) fault: LastingFault,
    on: Vec<usize>,
}

impl Trial {
    /// Every third round has no lasting fault, because each withholds most statements. The others take them in turn.
    pub(super) fn draw(seed: u64, round: u64, members: usize) -> Self {
        let mut rng = Rng::with_seed(Rng::with_seed(!seed).u64(..) ^ round).fork();
        let count = if rng.bool() { 1 } else { rng.usize(1..=members) };
        let turn = seed.wrapping_add(round);
        let fault = match turn % 3 {
            0 => LastingFault::Nothing,
            _ => ALL[((turn - turn / 3) % ALL.len() as u64) as usize],
        };
        Self { on: rng.choose_multiple(0..members, count), rng, fault }
    }

    pub(super) async fn play(mut self, round: &mut Round, script: &Script) -> Result<(), Trouble> {
        let exposed = self.fault.expose(round).await?;
        let mut player = Player::new(round, script).await?;
        // Other faults would often hide the lasting one.
        if self.fault == LastingFault::Nothing || self.rng.u8(..3) == 0 {
            player.play_briefly(self.rng.u64(..8)).await?;
        }
        round.print(&format!("no further repairs; {:?} on {:?}", self.fault, self.on));
        self.on.iter().try_for_each(|at| self.fault.inject(round, &exposed, *at))?;
        round.writer.go_on();
        sleep(self.age_of_evidence(round)).await;
        // Most statements are withheld, so a round goes on until a node has made one that is worth a test.
        let first = [0, 0, 1, 1, 2][self.rng.usize(..5)];
        for stage in
            [Stage::Calm, Stage::MembersFail, Stage::MachinesVanish].into_iter().skip(first)
        {
            self.enter(round, stage).await?;
            if self.judge(round, stage == Stage::Calm).await? {
                return Ok(());
            }
        }
        round.count("rounds without a statement", 1);
        Ok(())
    }

    /// Tests one statement of the first node that makes any, and returns whether there was one.
    async fn judge(&mut self, round: &mut Round, is_calm: bool) -> Result<bool, Trouble> {
        let mut readers = Vec::from_iter(round.machines().filter(|at| !is_frozen(round, *at)));
        self.rng.shuffle(&mut readers);
        for reader in readers {
            let Some(status) = status_on(round, reader).await? else { continue };
            let Some(statement) = self.rng.choice(statements(round, reader, &status, is_calm)?)
            else {
                continue;
            };
            let text = format!("{statement:?}");
            round.print(&format!("{} says: {text}", round.cluster.hosts[reader].name));
            round.count(format!("statement {}", text.split('(').next().unwrap_or_default()), 1);
            if !self.comes_out_true(round, statement, &status).await? {
                return Err(Trouble(format!("S34: {text} is untrue: {}", status["overview"])));
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// As stated in docs/protocol/checks.md#ready. A younger fault would excuse a statement.
    fn age_of_evidence(&self, round: &Round) -> Duration {
        let timers = round.cluster.pace.timers();
        let period = match self.fault == LastingFault::RefusedSnapshots {
            true => timers.slow_vote.times(2),
            false => timers.reconcile.half().max(Span::seconds(10)),
        };
        lasting(
            period + READY_TIMEOUT.times(2) + timers.vote.times(2) + timers.slow_poll + timers.lin,
        )
    }

    /// Promises and choices follow a failure, so this adds one that the votes show at once.
    async fn enter(&mut self, round: &mut Round, stage: Stage) -> Result<(), Trouble> {
        let watched = self.harmable(round).filter(|at| !round.is_out(Outage::Agent(*at)));
        let (members, timers) = (round.machines().len(), round.cluster.pace.timers());
        let count = self.rng.usize(1..=members - usize::from(stage == Stage::MachinesVanish));
        let victims = self.rng.choose_multiple(Vec::from_iter(watched), count);
        let until_shown = match stage {
            Stage::Calm => Span(0),
            Stage::MembersFail => {
                let wipes = self.rng.bool();
                round
                    .print(&format!("etcd is killed on {victims:?}; its data is deleted: {wipes}"));
                for host in victims.iter().map(|at| &round.cluster.hosts[*at]) {
                    if wipes { host.wipe(Wipe::Data) } else { host.kill_etcd() }?;
                }
                Span(self.rng.u64(timers.lin.0..2 * timers.lin.0))
            }
            Stage::MachinesVanish => {
                round.print(&format!("the machines {victims:?} are gone"));
                for at in victims {
                    round.cluster.hosts[at].power_off()?;
                    round.outages.insert(Outage::Agent(at), Instant::now());
                    round.destroyed.insert(at);
                }
                timers.slow_poll + timers.lin.times(4)
            }
        };
        sleep(lasting(until_shown)).await;
        Ok(())
    }

    fn harmable(&self, round: &Round) -> impl Iterator<Item = usize> + use<> {
        let locked = if self.fault.locks_the_disk() { self.on.clone() } else { Vec::new() };
        round.machines().filter(move |at| !locked.contains(at))
    }

    async fn comes_out_true(
        &mut self,
        round: &mut Round,
        statement: Statement,
        status: &Value,
    ) -> Result<bool, Trouble> {
        let (patience, inc) = (round.cluster.pace.patience(), status["inc"].as_u64().unwrap_or(0));
        let mut victims = serving(round).await;
        victims.retain(|at| self.harmable(round).any(|it| it == *at));
        self.rng.shuffle(&mut victims);
        match statement {
            Statement::Serving(count, by) => {
                let by = SystemTime::UNIX_EPOCH + Duration::from_secs(by + 1);
                let left = by.duration_since(SystemTime::now()).unwrap_or_default();
                without_an_operator(round, left, count, 0).await
            }
            Statement::Protected => {
                let members = round.machines().len();
                victims.truncate(self.rng.usize(members / 2 + 1..=members));
                victims.iter().try_for_each(|at| round.cluster.hosts[*at].wipe(Wipe::Data))?;
                without_an_operator(round, patience, 1, inc + 1).await
            }
            Statement::Spare(count) => {
                victims
                    .iter()
                    .take(count)
                    .try_for_each(|at| round.cluster.hosts[*at].power_off())?;
                without_an_operator(round, Duration::from_mins(1), 1, 0).await
            }
            Statement::Site(machines) => {
                machines.iter().try_for_each(|at| round.cluster.hosts[*at].power_off())?;
                without_an_operator(round, patience, 1, 0).await
            }
            Statement::FirstChoice(argv, at) => {
                let mut words = Vec::from_iter(argv[1..].iter().map(String::as_str));
                words.extend(words.contains(&"--without").then_some("--yes"));
                Ok(round.command(at, &words).await?.is_some_and(|code| !REFUSED.contains(&code)))
            }
        }
    }
}

/// A command would wait for such an agent.
fn is_frozen(round: &Round, at: usize) -> bool {
    round.is_out(Outage::Agent(at)) && round.cluster.hosts[at].has_agent()
}

async fn status_on(round: &Round, at: usize) -> Result<Option<Value>, Trouble> {
    let output = round.output(at, &["status", "-o", "json"]).await?;
    Ok(output.and_then(|it| serde_json::from_slice(&it.stdout).ok()))
}

/// What a node says. `is_calm`: no fault is younger than the evidence.
fn statements(
    round: &Round,
    reader: usize,
    status: &Value,
    is_calm: bool,
) -> Result<Vec<Statement>, Trouble> {
    let (overview, promise, checks) = (&status["overview"], &status["promise"], &status["checks"]);
    let members = overview["members"].as_array().map_or(0, Vec::len);
    let now = overview["now"].as_u64().unwrap_or(0);
    let mut all =
        Vec::from_iter(match (promise["served_by"].as_u64(), promise["whole_by"].as_u64()) {
            _ if !overview["asked"][0].is_null()
                || !promise["undecided"].is_null()
                || members == 0 =>
            {
                None
            }
            (Some(by), _) => Some(Statement::Serving(1, by)),
            (None, by) => Some(Statement::Serving(members, by.unwrap_or(now))),
        });
    all.extend(first_choice(round, reader, overview)?);
    if !is_calm {
        return Ok(all);
    }
    all.extend((overview["protection"]["protected"] == true).then_some(Statement::Protected));
    let Some(sites) = checks["witness"]["sites"].as_array() else {
        let spare = checks["spare_voters"].as_u64().filter(|it| *it > 0);
        all.extend(spare.map(|it| Statement::Spare(it as usize)));
        return Ok(all);
    };
    for site in sites.iter().filter(|it| it["may_fail"] == true) {
        let names = site["members"].as_array().into_iter().flatten().filter_map(Value::as_str);
        all.push(Statement::Site(
            names.map(|name| machine(round, name)).collect::<Result<_, _>>()?,
        ));
    }
    Ok(all)
}

/// The first command that changes something, among those whose precondition holds if nothing is repaired.
fn first_choice(
    round: &Round,
    reader: usize,
    overview: &Value,
) -> Result<Option<Statement>, Trouble> {
    for action in overview["actions"].as_array().into_iter().flatten() {
        let needs_repair = action["precondition"]["kind"] == "cause-fixed";
        let action = Action::deserialize(action).map_err(|why| Trouble::of("an action", why))?;
        let at = action.node.as_deref().map_or(Ok(reader), |name| machine(round, name))?;
        let only_looks =
            ["doctor", "status", "explain", "check", "history"].contains(&&*action.argv[1]);
        if !needs_repair
            && !only_looks
            && (action.keeps().is_some() || is_possible(round, &action, at)?)
        {
            return Ok(Some(Statement::FirstChoice(action.argv, at)));
        }
    }
    Ok(None)
}

async fn serving(round: &Round) -> Vec<usize> {
    let serves = async |at| {
        (timeout(Duration::from_secs(2), round.cluster.serves(at)).await == Ok(true)).then_some(at)
    };
    join_all(round.machines().map(serves)).await.into_iter().flatten().collect()
}

/// Whether `count` members serve in time, in the incarnation `inc` or a later one. Only the approvals are given that the
/// settings ask for.
async fn without_an_operator(
    round: &mut Round,
    within: Duration,
    count: usize,
    inc: u64,
) -> Result<bool, Trouble> {
    let end = Instant::now() + within;
    loop {
        let is_late = Instant::now() >= end;
        drop(round.observe().await); // an agent may end because of a lasting fault
        if round.latest_inc() >= inc && serving(round).await.len() >= count {
            return Ok(true);
        }
        if is_late {
            return Ok(false);
        }
        let asking = round.statuses.iter().find(|(_, it)| {
            matches!(it.parked().as_deref(), Some("approval-ask" | "approval-loss"))
        });
        if let Some((at, attempt)) = asking.map(|(at, it)| (*at, it.attempt().to_string())) {
            round.command(at, &["approve", &attempt]).await?;
        }
        sleep(TICK).await;
    }
}
