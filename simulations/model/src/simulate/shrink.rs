//! Makes a failing run smaller: removes faults and failures of the stores as long as the same invariant
//! breaks.

use super::{Options, Profile, options::Rates};
use crate::simulate::run;

/// Returns the smallest options found that break the same invariant as `options`.
pub fn shrink(profile: Option<Profile>, options: Options) -> Options {
    let invariant = |options: &Options| {
        run::run(profile, options.clone(), false).invariant().map(ToOwned::to_owned)
    };
    let Some(wanted) = invariant(&options) else { return options };
    let still = |options: &Options| invariant(options).as_ref() == Some(&wanted);
    let mut best = options;
    let mut chunk = best.faults.len().div_ceil(2);
    while chunk > 0 {
        let mut from = 0;
        while from < best.faults.len() {
            let mut less = best.clone();
            let to = (from + chunk).min(less.faults.len());
            less.faults.drain(from..to);
            if still(&less) {
                best = less;
            } else {
                from += chunk;
            }
        }
        chunk /= 2;
    }
    for rate in 0..RATES {
        let mut less = best.clone();
        *each(&mut less.rates)[rate] = 0;
        if still(&less) {
            best = less;
        }
    }
    best
}

const RATES: usize = 10;

fn each(rates: &mut Rates) -> [&mut u64; RATES] {
    let Rates { refused, lost, late, twice, torn, stale, forged, slow, cloud, doubted } = rates;
    [refused, lost, late, twice, torn, stale, forged, slow, cloud, doubted]
}
