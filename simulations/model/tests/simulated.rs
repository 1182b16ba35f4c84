//! **simulated** — what the simulator promises: a seed is one story, seeds that failed once hold for ever,
//! and what it says it reaches it does reach.

use clap::ValueEnum as _;
use protocol::lock::LockKind;
use sim_model::simulate::{Options, Profile, Seed, run, shrink::shrink};
use sim_pace::Pace;
use std::collections::BTreeMap;

/// Seeds that failed once, each with a sentence.
const SEEDS: &str = include_str!("seeds.txt");

/// Ten minutes of faults, with three, four or five members.
fn drawn(seed: u64) -> Options {
    Options::drawn(seed, Options::seats(seed), Pace::Quick, 10)
}

#[test]
fn the_same_seed_is_the_same_story() {
    for seed in [1, 7, 12] {
        let (one, other) = (run::run(None, drawn(seed), false), run::run(None, drawn(seed), true));
        assert_eq!((one.trace, one.events), (other.trace, other.events), "seed {seed}");
        assert!(one.events > 10_000, "seed {seed} is a story");
    }
    let traces: Vec<u64> = [1, 7].map(|seed| run::run(None, drawn(seed), false).trace).into();
    assert_ne!(traces[0], traces[1]);
}

#[test]
fn a_profile_selects_its_mode_with_any_seed() {
    for (profile, name, expected) in [
        (Profile::Default, "default", [false, false]),
        (Profile::SurvivorFirst, "survivor-first", [false, true]),
        (Profile::Witness, "witness", [true, false]),
        (Profile::WitnessSurvivorFirst, "witness-survivor-first", [true, true]),
    ] {
        // without a profile, the first of these have neither mode, and the others have both
        for first in [0, 3_000_000_000_000] {
            let mut seen = BTreeMap::new();
            let is_reached = (first..first + 60).any(|number| {
                let seed = Seed::new(number, Some(profile));
                assert_eq!(seed.to_string(), format!("--seed {number} --profile {name}"));
                let options = seed.options(seed.seats(), Pace::Quick, 3);
                let result = run::run(Some(profile), options, false);
                assert_eq!(result.broken, None, "{seed} --minutes 3");
                seen.extend(result.witness.0);
                number > first
                    && ["failover", "survivor first"].map(|it| seen.contains_key(it)) == expected
            });
            assert!(is_reached, "{name} from {first}: {seen:?}");
        }
    }
}

#[test]
#[ignore = "takes minutes; the suite `simulations` runs it"]
fn seeds_that_failed_once_hold() {
    let mut played = 0;
    for line in SEEDS.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split(' ');
        let mut number = || words.next().and_then(|word| word.parse::<u64>().ok());
        let (Some(seed), Some(members), Some(minutes)) = (number(), number(), number()) else {
            panic!("{line}: SEED MEMBERS MINUTES and a sentence");
        };
        let (mut profile, mut pace, mut lock) = (None, Pace::Quick, LockKind::DynamoDb);
        let mut play: fn(_, _, _) -> _ = run::run;
        for flag in words.take_while(|word| word.starts_with("--")) {
            match flag.split_once('=').unwrap_or((flag, "")) {
                ("--profile", name) => profile = Some(Profile::from_str(name, false).expect(line)),
                ("--production", "") => pace = Pace::Production,
                ("--statements", "") => play = run::judge_in,
                ("--lock", "s3") => lock = LockKind::S3,
                _ => panic!("{line}: there is no flag {flag}"),
            }
        }
        let members = usize::try_from(members).expect("a handful");
        let options = Options { lock, ..Seed::new(seed, profile).options(members, pace, minutes) };
        let verdict = play(profile, options, false);
        assert_eq!(verdict.broken, None, "{line}");
        played += 1;
    }
    assert!(played > 0);
}

#[test]
fn seeds_hold_and_reach_what_matters() {
    let mut seen: BTreeMap<&'static str, u64> = BTreeMap::new();
    for seed in 1_000_000..1_000_000 + 60 {
        let verdict = run::run(None, drawn(seed), false);
        assert_eq!(verdict.broken, None, "simulate --seed {seed} tells it");
        for (what, count) in verdict.witness.0 {
            *seen.entry(what).or_default() += count;
        }
    }
    for what in [
        "attempt",
        "abort",
        "commit",
        "restored",
        "healed",
        "replaced",
        "attested",
        "doubtful",
        "consent",
        "data-lost",
        "never-ran",
        "rollback or unopened",
        "the end of a log",
    ] {
        assert!(seen.contains_key(what), "no seed came to: {what} ({seen:?})");
    }
}

#[test]
fn a_failing_run_shrinks_to_less() {
    use protocol::mutant::Mutant;
    // switches this process's core: the other tests of this file would meet it, so it is the last word
    // of a process of its own
    if std::env::var_os("SHRINKS").is_none() {
        let me = std::env::current_exe().expect("this test runs");
        let done = std::process::Command::new(me)
            .args(["a_failing_run_shrinks_to_less", "--exact"])
            .env("SHRINKS", "1")
            .output()
            .expect("it starts again");
        let stdout = String::from_utf8_lossy(&done.stdout);
        assert!(done.status.success() && stdout.contains(" 1 passed"), "{stdout}");
        return;
    }
    Mutant::switch(Some(Mutant::UnmarkUnasked));
    let fails = |seed: &u64| run::run(None, drawn(*seed), false).broken.is_some();
    let whole = drawn((0..20).find(fails).expect("the mutant is noticed"));
    let less = shrink(None, whole.clone());
    assert!(less.faults.len() < whole.faults.len(), "{} faults are left", less.faults.len());
    let same = |options| run::run(None, options, false).invariant().map(ToOwned::to_owned);
    assert_eq!(same(less), same(whole));
}
