//! `status --cost` as text.

use super::{
    tables::{Align, or_dash, table},
    terminal::one_line,
};
use crate::report::{
    cost::{CostDocument, MemberCost, PRICES},
    units,
};

/// The requests of each agent in an hour, and their price.
pub fn cost_text(cost: &CostDocument) -> String {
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
        ("S3 READS", Align::Right),
        ("WRITES", Align::Right),
        ("LISTINGS", Align::Right),
        ("DYNAMODB READS", Align::Right),
        ("WRITES", Align::Right),
        ("USD A MONTH", Align::Right),
        ("COUNTED FOR", Align::Right),
    ];
    let unknown = if cost.members.iter().any(|member| member.per_hour.is_none()) {
        "\nAgents shown with dashes are excluded: they are not running, or their version does not count requests."
    } else {
        ""
    };
    format!(
        "The agents' requests cost about {:.2} USD a month. Requests per hour:\n\n{}\n\n\
         Based on us-east-1 list prices, excluding storage and transfer.{unknown}",
        cost.usd_per_month,
        table(head, cost.members.iter().map(row).collect())
    )
}
