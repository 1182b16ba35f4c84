//! Sums an agent's requests to the stores by the hour, and prices them for `status --cost`.

use super::{storage_cost::StorageCost, units::in_cents};
use agent_ports::requests::{RequestCounter, RequestKind, Requests};
use protocol::time::{Moment, Span};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// How far back requests are counted.
const WINDOW: Span = Span::seconds(3600);
/// How often the totals are kept, to be subtracted an hour later.
const SAMPLE: Span = Span::seconds(60);
/// AWS prices a month at 730 hours.
const HOURS_A_MONTH: f64 = 730.0;

/// USD for a million requests: the list prices of us-east-1, for S3 Standard and DynamoDB on demand.
pub const PRICES: [(RequestKind, f64); 5] = [
    (RequestKind::S3Reads, 0.40),
    (RequestKind::S3Writes, 5.0),
    (RequestKind::S3Listings, 5.0),
    (RequestKind::DynamodbReads, 0.125),
    (RequestKind::DynamodbWrites, 0.625),
];

/// The requests of an agent in the last hour, or since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestReport {
    /// For how long they were counted.
    pub seconds: u64,
    /// How many there were.
    pub counts: Requests,
}

/// Turns a counter's totals into the requests of the last hour.
#[derive(Debug)]
pub(crate) struct RequestWindow {
    counter: RequestCounter,
    /// The totals at earlier moments, the oldest first.
    samples: VecDeque<(Moment, Requests)>,
}

impl RequestWindow {
    pub(crate) const fn new(counter: RequestCounter) -> Self {
        Self { counter, samples: VecDeque::new() }
    }

    /// `None` during the first second.
    pub(crate) fn report(&mut self, now: Moment) -> Option<RequestReport> {
        let totals = self.counter.totals();
        if self.samples.back().is_none_or(|(at, _)| now.since(*at) >= SAMPLE) {
            self.samples.push_back((now, totals.clone()));
        }
        while self.samples.get(1).is_some_and(|(at, _)| now.since(*at) >= WINDOW) {
            self.samples.pop_front();
        }
        let (since, before) = self.samples.front()?;
        let seconds = now.since(*since).0 / 1000;
        let since_then = |(kind, total)| (kind, total - before.get(&kind).copied().unwrap_or(0));
        (seconds > 0).then(|| RequestReport {
            seconds,
            counts: totals.into_iter().map(since_then).collect(),
        })
    }
}

/// The answer of `status --cost`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CostDocument {
    /// Always `requorum.cost/1`.
    pub schema: &'static str,
    /// Each member, in the order of the seats.
    pub members: Vec<MemberCost>,
    /// The sum for the agents that report their requests.
    pub usd_per_month: f64,
    /// The prices that were used.
    pub usd_per_million: BTreeMap<RequestKind, f64>,
    /// What the bucket costs, or null if this command can't list it.
    pub storage: Option<StorageCost>,
    /// Requests and storage together, or null in that case.
    pub total_usd_per_month: Option<f64>,
    /// Why storage is left out, or grows without limit.
    pub notes: Vec<String>,
}

/// What one agent costs. All but the name is null if it does not run, or is too old to count its requests.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct MemberCost {
    /// The member's name.
    pub name: String,
    /// For how long its requests were counted.
    pub seconds: Option<u64>,
    /// Its requests in an hour at that rate.
    pub per_hour: Option<Requests>,
    /// Their price.
    pub usd_per_month: Option<f64>,
}

impl CostDocument {
    /// Prices the reports of these members.
    pub fn new(members: impl Iterator<Item = (String, Option<RequestReport>)>) -> Self {
        let members: Vec<MemberCost> = members
            .map(|(name, report)| {
                let report = report.filter(|report| report.seconds > 0);
                let per_hour = report.as_ref().map(per_hour);
                let usd_per_month = per_hour.as_ref().map(usd_per_month);
                MemberCost { name, seconds: report.map(|it| it.seconds), per_hour, usd_per_month }
            })
            .collect();
        let sum = members.iter().filter_map(|it| it.usd_per_month).fold(0.0, |sum, it| sum + it);
        Self {
            schema: "requorum.cost/1",
            members,
            usd_per_month: in_cents(sum),
            usd_per_million: PRICES.into(),
            storage: None,
            total_usd_per_month: None,
            notes: Vec::new(),
        }
    }

    /// Adds what the bucket costs, or why that is unknown.
    #[must_use]
    pub fn with_storage(
        self,
        storage: Result<StorageCost, String>,
        mut notes: Vec<String>,
    ) -> Self {
        notes.extend(storage.as_ref().err().map(|why| format!("storage is not included: {why}")));
        let storage = storage.ok();
        let total = storage.as_ref().map(|it| in_cents(it.usd_per_month + self.usd_per_month));
        Self { storage, total_usd_per_month: total, notes, ..self }
    }
}

fn per_hour(report: &RequestReport) -> Requests {
    let count = |kind| report.counts.get(&kind).copied().unwrap_or(0);
    PRICES.map(|(kind, _)| (kind, count(kind).saturating_mul(3600) / report.seconds)).into()
}

/// The price of so many requests an hour.
pub fn usd_per_month(per_hour: &Requests) -> f64 {
    let usd = PRICES.map(|(kind, price)| per_hour.get(&kind).map_or(0.0, |it| *it as f64 * price));
    in_cents(usd.iter().sum::<f64>() * HOURS_A_MONTH / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_hour_counts() {
        let counter = RequestCounter::default();
        let mut window = RequestWindow::new(counter.clone());
        assert_eq!(window.report(Moment(0)), None);
        let mut last = None;
        for minute in 1..=180 {
            let kind = if minute <= 120 { RequestKind::S3Writes } else { RequestKind::S3Reads };
            counter.add(kind);
            last = window.report(Moment(minute * 60_000));
        }
        let counts = [(RequestKind::S3Reads, 60), (RequestKind::S3Writes, 0)].into();
        assert_eq!(last, Some(RequestReport { seconds: 3600, counts }));
        assert_eq!(window.samples.len(), 61);
    }

    #[test]
    fn a_month_is_priced_from_the_rate() {
        let counts = [(RequestKind::S3Writes, 12), (RequestKind::S3Reads, 100)].into();
        let reports = [
            Some(RequestReport { seconds: 60, counts }),
            Some(RequestReport::default()), // another process may have written anything
            None,
        ];
        let cost = CostDocument::new(reports.into_iter().map(|report| ("a".to_owned(), report)));
        let usd: Vec<_> = cost.members.iter().map(|it| it.usd_per_month).collect();
        // 720 writes and 6,000 reads an hour: 2.628 and 1.752 USD
        assert_eq!(usd, [Some(4.38), None, None]);
        assert_eq!(format!("{}", cost.usd_per_month), "4.38");
    }
}
