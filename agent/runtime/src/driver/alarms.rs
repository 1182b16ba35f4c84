//! Disarms alarms of etcd. Before it disarms a CORRUPT alarm it checks that the members hold the same data.

use crate::driver::{
    failures::{bad, unavailable},
    peers,
};
use agent_ports::etcd::{Etcd, MemberEndpoint};
use protocol::{observation::Alarm, turn::Failure};

/// Disarms `alarms` if all members at the client URLs `same_as` hold the same data as the own one. etcd
/// accepts no writes while a CORRUPT alarm is raised, so the result of the comparison still holds when the
/// alarm is disarmed.
///
/// # Errors
/// etcd or another member did not answer, or a member holds other data. If the comparison fails, no
/// alarm is disarmed.
pub async fn disarm(
    etcd: &dyn Etcd,
    endpoint: &MemberEndpoint,
    alarms: &[Alarm],
    same_as: &[String],
) -> Result<(), Failure> {
    let members = peers::of_same_cluster(etcd, endpoint, same_as).await;
    if let Some(url) = same_as.iter().find(|url| !members.contains(url)) {
        return Err(unavailable(format!(
            "no member of this cluster answers at {url}, so the alarm stays raised"
        )));
    }
    if !same_as.is_empty() {
        let mine = etcd.hash_kv(endpoint, 0).await.map_err(unavailable)?;
        for url in same_as {
            // equal hashes mean equal data only if revision and compact revision are equal too
            let other = etcd.hash_kv(&MemberEndpoint::Client(url.clone()), mine.0).await;
            if other.map_err(unavailable)? != mine {
                let text = format!(
                    "the data of the member at {url} differs from this member's at revision {}, so the alarm stays raised",
                    mine.0
                );
                return Err(bad(text));
            }
        }
    }
    for alarm in alarms {
        etcd.disarm(endpoint, alarm).await.map_err(unavailable)?;
    }
    Ok(())
}
