//! Handles `expect`, with which a walkthrough states what it shows. `docs/internals/testing.md` lists the forms.

use super::{
    World,
    script::{number, seconds},
    transcript::Line,
};
use protocol::{coordinator::Promise, reason::ReasonCode, time::Span};
use sim_model::world::machine::Machine;

impl World {
    pub(super) fn expect(&mut self, what: &[&str]) {
        let count = |lines: &[Line], pattern| lines.iter().filter(|it| fits(it, pattern)).count();
        let is_met = match what {
            ["lost", count] => {
                assert_eq!(self.lost_writes(), number(count), "acknowledged writes lost");
                true
            }
            ["plan-says", words @ ..] => {
                let records = self.records();
                let pin = records.ctrl.as_ref().and_then(|ctrl| ctrl.plan.as_ref());
                let because = &pin.and_then(|pin| self.bucket.plan(pin)).expect("a plan").because;
                assert!(because.contains(&words.join(" ")), "{because}");
                true
            }
            ["vote-reads", "below", count, "in", time] => {
                let before = self.vote_reads;
                self.run(seconds(time), |_| false);
                let reads = self.vote_reads - before;
                assert!(reads < number(count), "the votes were read {reads} times");
                true
            }
            ["holds", condition] => self.holds(condition),
            ["fails", condition] => !self.holds(condition),
            ["never", condition, "for", time] => {
                !self.run(seconds(time), |world| world.holds(condition))
            }
            ["always", condition, "for", time] => {
                !self.run(seconds(time), |world| !world.holds(condition))
            }
            ["always", name, "says", code, "for", time] => {
                !self.run(seconds(time), |world| !world.says(name, code))
            }
            ["as-announced", condition, "give-or-take", slack] => {
                let (due, slack) = (self.earliest_due().expect("a step is due"), seconds(slack));
                !self.run(Span(due.0.saturating_sub(slack.0)), |world| world.holds(condition))
                    && self.run(slack.times(2), |world| world.holds(condition))
            }
            ["as-promised", "by", name] => match self.promise(name) {
                Promise::ServesWithin(time) => self.run(time, |world| world.holds("serving=1")),
                Promise::WholeWithin(time) => self.run(time, |world| world.holds("serving")),
                _ => false,
            },
            ["answer", steps @ ..] => has_sequence(self.log.of_command(), steps, None),
            ["no-answer", pattern @ ..] => count(self.log.of_command(), pattern) == 0,
            ["seen", times, "times", pattern @ ..] => {
                count(self.log.of_block(), pattern) as u64 == number(times)
            }
            ["seen", steps @ ..] => has_sequence(self.log.of_block(), steps, None),
            ["unseen", pattern @ ..] => count(self.log.of_block(), pattern) == 0,
            _ => panic!("no such expectation: {what:?}"),
        };
        assert!(is_met, "not met at {} ms: expect {}", self.now, what.join(" "));
    }

    fn lost_writes(&self) -> u64 {
        let mut led = self.machines.iter().filter(|machine| machine.leader().is_some());
        let keys = led.find_map(Machine::running).expect("a member serves clients").1.keys();
        self.acked.iter().filter(|key| !keys.contains(key)).count() as u64
    }

    /// Whether this agent's last turn had the reason. A blind turn counts too, because no agent reports it.
    fn says(&self, name: &str, code: &str) -> bool {
        let machine = self.machine(name);
        let agents = self.agents.iter().filter(|agent| agent.machine == machine);
        let mut codes = agents.flat_map(|agent| &agent.notes).map(|note| note.reason.code);
        codes.any(|it| it.name() == code || it == ReasonCode::Blind)
    }
}

/// Whether the lines have `PATTERN -> PATTERN ...`. Each step is the first line that fits after the step before it, which
/// was at `since`. A pattern may begin with `after TIME` and `within TIME`, which count from there.
fn has_sequence(lines: &[Line], steps: &[&str], since: Option<u64>) -> bool {
    let mut parts = steps.splitn(2, |word| *word == "->");
    let mut pattern = parts.next().unwrap_or_default();
    let (mut earliest, mut latest) = (0, u64::MAX);
    while let (Some(since), [bound @ ("after" | "within"), time, rest @ ..]) = (since, pattern) {
        *(if *bound == "after" { &mut earliest } else { &mut latest }) = since + seconds(time).0;
        pattern = rest;
    }
    let Some(index) = lines.iter().position(|line| fits(line, pattern)) else { return false };
    let at = lines[index].at;
    (earliest..=latest).contains(&at)
        && parts.next().is_none_or(|rest| has_sequence(&lines[index + 1..], rest, Some(at)))
}

/// Whether the line begins with the words of the pattern. Punctuation around a word does not count.
fn fits(line: &Line, pattern: &[&str]) -> bool {
    assert!(!pattern.is_empty(), "an expectation lacks its pattern");
    begins_with(&Vec::from_iter(line.text.split_whitespace()), pattern)
}

/// `_` stands for one word, and `*` for any number of them.
fn begins_with(words: &[&str], pattern: &[&str]) -> bool {
    fn bare(word: &str) -> &str {
        word.trim_matches([':', ',', ';', '.', '`', '"', '(', ')', '[', ']'])
    }
    match (pattern, words) {
        ([], _) => true,
        (["*", rest @ ..], _) => (0..=words.len()).any(|at| begins_with(&words[at..], rest)),
        ([wanted, rest @ ..], [word, others @ ..]) => {
            (*wanted == "_" || bare(wanted) == bare(word)) && begins_with(others, rest)
        }
        (_, []) => false,
    }
}
