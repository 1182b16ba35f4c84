//! The actions of an operator as numbered choices, safest first. Members that need the same thing share a choice.

use super::wrap::{WIDTH, wrapped};
use agent_runtime::report::{
    advice::{ActionDocument, PreconditionDocument},
    overview::OverviewDocument,
    units::listed,
};
use protocol::coordinator::PreconditionKind;

const INDENT: &str = "     ";

/// One thing to do, for one member or for several.
pub(super) struct Choice<'a> {
    text: String,
    actions: Vec<&'a ActionDocument>,
}

pub(super) fn choices(overview: &OverviewDocument) -> Vec<Choice<'_>> {
    let mut groups: Vec<Vec<&ActionDocument>> = Vec::new();
    for action in &overview.actions {
        match groups.iter_mut().find(|group| is_alike(group[0], action)) {
            Some(group) => group.push(action),
            None => groups.push(vec![action]),
        }
    }
    // The actions for one problem keep their order, because one may build on another.
    let rank_at = |at: usize| {
        let earlier = groups[..=at].iter().map(|group| group[0]);
        earlier.filter(|it| it.code == groups[at][0].code).map(rank).max()
    };
    let mut order = Vec::from_iter(0..groups.len());
    order.sort_by_key(|at| rank_at(*at));
    let choice = |at: usize| {
        let actions = groups[at].clone();
        let text = for_all(&actions, |it| &it.text).unwrap_or_else(|| actions[0].text.clone());
        Choice { text, actions }
    };
    // An agent of another release may ask for something that has no command.
    let others = overview.asked.iter().skip(overview.actions.len());
    let others = others.map(|text| Choice { text: text.clone(), actions: Vec::new() });
    order.into_iter().map(choice).chain(others).collect()
}

/// How much is at stake if the precondition is wrong. Commands that only look for a cause rank last, so that they
/// displace no repair.
fn rank(action: &ActionDocument) -> u8 {
    use PreconditionKind as Kind;
    let verb = action.argv.get(1).map_or("", String::as_str);
    let Some(PreconditionDocument { kind, .. }) = &action.precondition else {
        return if matches!(verb, "doctor" | "history" | "explain") { 3 } else { 0 };
    };
    let is_any = |kinds: &[Kind]| kinds.iter().any(|it| it.name() == kind);
    if verb == "resume" {
        1 // it may start a restore, which other choices can make needless
    } else if is_any(&[Kind::CauseFixed, Kind::MaintenanceOver]) {
        0
    } else if is_any(&[
        Kind::MachineReplaced,
        Kind::MemberBroken,
        Kind::MemberUnwanted,
        Kind::VolumeGone,
    ]) {
        1
    } else {
        2
    }
}

fn member(action: &ActionDocument) -> Option<&String> {
    action.precondition.as_ref().and_then(|it| it.member.as_ref()).or(action.node.as_ref())
}

fn condition(action: &ActionDocument) -> &str {
    action.precondition.as_ref().map_or("", |it| &it.text)
}

/// Restores are never alike, because only one of them can be chosen.
fn is_alike(one: &ActionDocument, other: &ActionDocument) -> bool {
    let is_restore = one.argv.get(1).is_some_and(|verb| verb == "restore");
    (&one.code, rank(one)) == (&other.code, rank(other))
        && !is_restore
        && member(one) != member(other)
        && for_all(&[one, other], |it| &it.text).is_some()
}

/// One text for all `actions`, if theirs differ only in the names of their members.
fn for_all(actions: &[&ActionDocument], text: fn(&ActionDocument) -> &str) -> Option<String> {
    let mut rests = Vec::from_iter(actions.iter().map(|it| text(it).split(' ')));
    let mut merged = Vec::new();
    while let Some(words) = rests.iter_mut().map(Iterator::next).collect::<Option<Vec<&str>>>() {
        if words.iter().all(|word| *word == words[0]) {
            merged.push(words[0].to_owned());
            continue;
        }
        let names = actions.iter().map(|it| member(it).cloned()).collect::<Option<Vec<_>>>()?;
        let after = words[0].strip_prefix(&names[0])?;
        let is_name = |(word, name): (&&str, &String)| word.strip_prefix(name) == Some(after);
        words.iter().zip(&names).all(is_name).then_some(())?;
        merged.push(format!("each of {}{after}", listed(&names)));
    }
    let is_whole = |it: &&ActionDocument| text(it).split(' ').count() == merged.len();
    actions.iter().all(is_whole).then(|| merged.join(" "))
}

impl Choice<'_> {
    /// The lines of choice `number`. Only its description is cut to `most` lines, never a precondition or a command.
    pub(super) fn lines(&self, number: usize, most: usize) -> Vec<String> {
        let text = self.text.strip_prefix("or ").filter(|_| number == 1).unwrap_or(&self.text);
        let mut lines = wrapped(&format!("{number:3}. "), text, most);
        let is_one_command = self.actions.iter().all(|it| it.argv == self.actions[0].argv);
        let shared = is_one_command && !self.actions.is_empty();
        match shared.then(|| for_all(&self.actions, condition)).flatten() {
            Some(shared) => lines.extend(step(&self.actions, &shared)),
            None => lines.extend(self.actions.iter().flat_map(|it| step(&[it], condition(it)))),
        }
        lines
    }
}

/// The precondition and the nodes of actions that have the same command, and below them that command.
fn step(actions: &[&ActionDocument], condition: &str) -> Vec<String> {
    let mut nodes = Vec::from_iter(actions.iter().map(|it| it.place().to_owned()));
    nodes.dedup();
    let only_if =
        if condition.is_empty() { String::new() } else { format!("only if {condition}, ") };
    let mut lines = wrapped(INDENT, &format!("{only_if}run on {}:", listed(&nodes)), usize::MAX);
    lines.extend(command(&actions[0].words()));
    lines
}

/// A command to paste. One that is too long continues after a backslash.
pub(super) fn command(words: &[String]) -> Vec<String> {
    let (mut lines, mut line) = (Vec::new(), format!("{INDENT} "));
    for word in words.iter().map(|word| super::terminal::one_line(word)) {
        if line.chars().count() + word.chars().count() + 3 > WIDTH && !line.trim().is_empty() {
            lines.push(line + " \\");
            line = format!("{INDENT}   ");
        }
        line = line + " " + &word;
    }
    lines.push(line);
    lines
}
