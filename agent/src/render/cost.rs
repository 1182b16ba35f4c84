//! `status --cost` as text.

use super::{
    tables::{Align, labelled, or_dash, table},
    terminal::one_line,
};
use agent_runtime::report::{
    cost::{CostDocument, MemberCost, PRICES},
    storage_cost::StorageCost,
    units,
};

/// The whole bill, and the requests of each agent in an hour.
pub(crate) fn cost_text(cost: &CostDocument) -> String {
    let row = |member: &MemberCost| {
        let count =
            |at: usize| or_dash(member.per_hour.as_ref().and_then(|it| it.get(&PRICES[at].0)));
        [
            one_line(&member.name),
            count(0),
            count(1),
            count(2),
            count(3),
            count(4),
            or_dash(member.usd_per_month.map(|usd| format!("{usd:.2}"))),
            or_dash(member.seconds.map(units::duration)),
        ]
    };
    let head = [
        ("MEMBER", Align::Left),
        ("BUCKET READS", Align::Right),
        ("WRITES", Align::Right),
        ("LISTINGS", Align::Right),
        ("DYNAMODB READS", Align::Right),
        ("WRITES", Align::Right),
        ("USD A MONTH", Align::Right),
        ("COUNTED FOR", Align::Right),
    ];
    let rows = cost.members.iter().map(row);
    let mut counts = cost.members.iter().flat_map(|it| &it.per_hour);
    let uses_table = counts.any(|it| PRICES[3..].iter().any(|(kind, _)| it.get(kind) > Some(&0)));
    let requests = match uses_table {
        true => table(head, rows.collect()),
        false => table(without_dynamodb(head), rows.map(without_dynamodb).collect()),
    };
    let unknown = if cost.members.iter().any(|member| member.per_hour.is_none()) {
        "\nAgents shown with dashes are excluded: they are not running, or their version does not count requests."
    } else {
        ""
    };
    let total = cost.total_usd_per_month.map(|usd| {
        format!("At the prices of AWS, the counted rates cost about {usd:.2} USD a month.\n\n")
    });
    let mut lines = vec![("requests", format!("{:.2} USD a month", cost.usd_per_month))];
    lines.extend(cost.storage.iter().flat_map(storage_lines));
    lines.extend(cost.notes.iter().map(|note| ("note", note.clone())));
    format!(
        "{}{}\n\nRequests per hour:\n\n{requests}\n\nBased on the list prices of AWS in us-east-1, excluding transfer.{unknown}",
        total.unwrap_or_default(),
        labelled(&lines),
    )
}

fn without_dynamodb<T>([name, reads, writes, listings, _, _, usd, time]: [T; 8]) -> [T; 6] {
    [name, reads, writes, listings, usd, time]
}

fn storage_lines(storage: &StorageCost) -> [(&'static str, String); 2] {
    let old = match storage.old_version_bytes {
        None => ", without old versions".into(),
        Some(0) => String::new(),
        Some(bytes) => format!(" and an estimated {} of old versions", units::size(bytes)),
    };
    let rise = match storage.usd_rise_per_month {
        0.0 => String::new(),
        usd => format!("; the bill rises by {usd:.2} USD each month"),
    };
    let (bytes, added) = (units::size(storage.bytes), units::size(storage.added_bytes_per_day));
    let counted = units::duration(storage.seconds);
    [
        ("storage", format!("{:.2} USD a month for {bytes}{old}", storage.usd_per_month)),
        ("growth", format!("{added} of new snapshots a day, counted for {counted}{rise}")),
    ]
}
