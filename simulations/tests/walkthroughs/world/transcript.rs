//! Keeps a log of all that happens, and makes from it the transcript that a walkthrough records.
//!
//! The transcript leaves out what shifts with a timer or a rewording: times, sentences, repeats, routine work, which
//! agent leads, and the order between nodes. `expect` sees the whole log.

use super::World;
use protocol::reason::Reason;
use std::collections::BTreeMap;

/// The actor of the steps that one agent takes for all, whichever has the lease or comes first.
pub(super) const CLUSTER: &str = "cluster";

/// What the transcript has of a line of the log.
pub(super) enum Recorded {
    Nothing,
    /// A step of a node or of the [`CLUSTER`].
    Step {
        actor: String,
        step: String,
    },
    /// An answer to a command.
    Answer(String),
}

/// A line of the log.
pub(super) struct Line {
    pub(super) at: u64,
    pub(super) text: String,
    /// The latest command of the script.
    command: String,
    recorded: Recorded,
}

/// The log of a walkthrough.
#[derive(Default)]
pub(super) struct Log {
    lines: Vec<Line>,
    /// Where the present block of the script begins.
    block: usize,
    /// Where the latest command begins that is no `expect`.
    command: (usize, String),
}

impl Log {
    pub(super) fn begin_command(&mut self, command: &str) {
        if !command.starts_with("quietly ") && !command.starts_with("expect ") {
            self.command = (self.lines.len(), command.to_owned());
        }
    }

    pub(super) fn of_block(&self) -> &[Line] {
        &self.lines[self.block..]
    }

    pub(super) fn of_command(&self) -> &[Line] {
        &self.lines[self.command.0..]
    }

    /// The transcript of the present block: the distinct steps of each actor, and then the answers.
    pub(super) fn end_block(&mut self) -> String {
        let (mut steps, mut answers) = (BTreeMap::<_, Vec<_>>::new(), String::new());
        let mut asked = None;
        for line in self.of_block() {
            match &line.recorded {
                Recorded::Nothing => {}
                Recorded::Step { actor, step } => {
                    let taken = steps.entry((actor != CLUSTER, actor)).or_default();
                    if !taken.contains(&step) {
                        taken.push(step);
                    }
                }
                Recorded::Answer(answer) => {
                    if asked.replace(&line.command) != Some(&line.command) {
                        answers += &format!("> {}\n", line.command);
                    }
                    answers += &format!("{answer}\n");
                }
            }
        }
        let steps = steps.iter().flat_map(|((_, actor), taken)| {
            taken.iter().map(move |step| format!("{actor} {step}\n"))
        });
        let transcript = steps.collect::<String>() + &answers;
        self.block = self.lines.len();
        if transcript.is_empty() { "ok\n".to_owned() } else { transcript }
    }

    /// All lines with their times in seconds.
    pub(super) fn timed(&self) -> String {
        let timed = |it: &Line| format!("{:>5}.{:03} {}\n", it.at / 1000, it.at % 1000, it.text);
        self.lines.iter().map(timed).collect()
    }
}

/// A reason's code, with its detail if it has one.
pub(super) fn code_of(reason: &Reason) -> String {
    let detail = reason.detail().map(|it| format!("/{}", it.name()));
    format!("{}{}", reason.code.name(), detail.unwrap_or_default())
}

impl World {
    pub(super) fn log(&mut self, text: String, recorded: Recorded) {
        let command = self.log.command.1.clone();
        self.log.lines.push(Line { at: self.now, text, command, recorded });
    }

    /// Logs something that the transcript leaves out.
    pub(super) fn note(&mut self, who: &str, what: &str) {
        self.log(format!("{who} {what}").trim_start().to_owned(), Recorded::Nothing);
    }

    /// Logs an answer that has neither times nor sentences.
    pub(super) fn show(&mut self, answer: String) {
        self.log(answer.clone(), Recorded::Answer(answer));
    }

    /// Logs an answer, of which the transcript has only the head.
    pub(super) fn show_with(&mut self, head: String, sentence: &str) {
        self.log(format!("{head}: {sentence}"), Recorded::Answer(head));
    }

    /// Logs that a command was `accepted` or `refused`.
    pub(super) fn show_reply(&mut self, reply: &str, why: &Reason) {
        self.show_with(format!("{reply} {}", code_of(why)), &why.text);
    }

    /// Handles `quietly COMMAND`, of which the transcript has nothing.
    pub(super) fn run_quietly(&mut self, order: &str) {
        let before = self.log.lines.len();
        self.run_command(order);
        self.log.lines[before..].iter_mut().for_each(|line| line.recorded = Recorded::Nothing);
    }
}
