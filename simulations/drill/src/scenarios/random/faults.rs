//! Injects faults, ends temporary ones, and records in the ledger what they destroy.

use super::{
    histories::Choice,
    script::{Injection, Timed},
    state::{Outage, Round},
};
use crate::{host::Wipe, process, scenarios::damage::Damage};
use protocol::lock::LockKind;
use s3s::S3ErrorCode;
use sim_stores::trouble::Trouble;
use std::time::Instant;

impl Round {
    pub(super) async fn inject(&mut self, (fault, seconds): &Timed) -> Result<(), Trouble> {
        let text = format!("{fault:?}");
        self.print(&format!("fault {text}, {seconds} s"));
        self.count(format!("fault {}", text.split('(').next().unwrap_or_default()), 1);
        let end = Instant::now() + self.seconds(*seconds);
        let stores = &self.cluster.stores;
        let one_in = |calls: usize, code| [vec![Some(code)], vec![None; calls - 1]].concat();
        match fault {
            Injection::KillEtcd(on) => {
                return on.iter().try_for_each(|at| self.cluster.hosts[*at].kill_etcd());
            }
            Injection::FreezeEtcd(on) => return self.freeze_etcd(on, end),
            Injection::FreezeAgent(on) => return self.freeze_agents(on, end),
            Injection::FreezeMachine(on) => {
                return self.freeze_agents(on, end).and_then(|()| self.freeze_etcd(on, end));
            }
            Injection::KillAgent(on) => {
                self.kill_agents(on, end);
                return Ok(());
            }
            Injection::PowerOff(on) => return self.power_off(on, end),
            Injection::Wipe(on, what) => return self.wipe(on, *what, end),
            Injection::DamageLog(on, percent) => return self.damage_logs(on, *percent),
            Injection::Destroy(on) => return self.destroy(on, end),
            Injection::Diverge(work) => return self.diverge(work, *seconds).await,
            Injection::ReuseAddress(at) => return self.reuse_address(*at, end).await,
            Injection::AttestLive(on) => return self.attest_live(on, end).await,
            Injection::DamageSnapshot(damage) => return self.damage_snapshot(*damage).await,
            Injection::DamageObject(key) => return self.damage_object(key).await,
            Injection::Command(at, line) => return self.interfere(*at, line).await,
            Injection::RollBack(at) => return self.roll_back(*at).await,
            Injection::Remove(at) if self.removed.insert(*at) => {
                let line = format!("remove {}", self.cluster.hosts[*at].name);
                return self.interfere(*at, &line).await;
            }
            Injection::Remove(_) => return Ok(()), // the name may be unknown by now
            Injection::CutLink => {
                self.link.iter().for_each(|link| link.set_up(false));
                self.outages.insert(Outage::Link, end);
                return Ok(());
            }
            Injection::CutTable if stores.lock() == LockKind::DynamoDb => stores.tables.cut(true),
            Injection::CutTable | Injection::CutBucket => stores.cut_bucket(true),
            Injection::LoseAnswers(count) => self.lose_answers(*count),
            Injection::SlowDown(calls) => stores.fail_calls(one_in(*calls, S3ErrorCode::SlowDown)),
            Injection::Deny(calls) => {
                self.is_denied = true;
                stores.fail_calls(one_in(*calls, S3ErrorCode::AccessDenied));
            }
        }
        self.outages.insert(Outage::Stores, end);
        Ok(())
    }

    /// Ends the outages whose time is over. Killed agents are started, as a service manager would do.
    pub(super) async fn end_outages(&mut self) -> Result<(), Trouble> {
        let now = Instant::now();
        let over: Vec<_> = self.outages.extract_if(.., |_, end| *end <= now).collect();
        for (outage, _) in over {
            // A new agent exits if the stores refuse it, and the service manager tries again.
            if let (Outage::Agent(at), Some(&end)) = (outage, self.outages.get(&Outage::Stores))
                && self.is_denied
                && !self.has_run_a_member(at)
            {
                self.outages.insert(outage, end);
                continue;
            }
            self.print(&format!("end of outage {outage:?}"));
            if let Outage::Agent(at) = outage {
                self.free_address(at).await?;
            }
            let hosts = &mut self.cluster.hosts;
            match outage {
                Outage::Agent(at) if hosts[at].has_agent() => hosts[at].continue_agent()?,
                Outage::Agent(at) => hosts[at].start_agent()?,
                Outage::Etcd(at) => hosts[at].resume_etcd()?,
                Outage::Link => self.link.iter().for_each(|link| link.set_up(true)),
                Outage::Stores => {
                    self.cluster.stores.cut_bucket(false);
                    self.cluster.stores.tables.cut(false);
                    self.cluster.stores.fail_calls(Vec::new());
                    self.lose_answers(0);
                    self.is_denied = false;
                }
            }
        }
        Ok(())
    }

    fn has_run_a_member(&self, machine: usize) -> bool {
        let file = self.cluster.hosts[machine].state_dir().join("memory.json");
        std::fs::read_to_string(file).is_ok_and(|text| text.contains("member_id"))
    }

    fn lose_answers(&self, count: u32) {
        self.cluster.stores.bucket_relay().lose_answers(count);
        self.cluster.stores.tables.relay().lose_answers(count);
    }

    fn freeze_etcd(&mut self, on: &[usize], end: Instant) -> Result<(), Trouble> {
        for at in on {
            if let Some(pid) = self.cluster.hosts[*at].etcd_pid() {
                // It does not wait, because the agent may be ending this process.
                process::signal(pid, rustix::process::Signal::STOP)?;
                self.outages.insert(Outage::Etcd(*at), end);
            }
        }
        Ok(())
    }

    fn freeze_agents(&mut self, on: &[usize], end: Instant) -> Result<(), Trouble> {
        self.outages.extend(on.iter().map(|at| (Outage::Agent(*at), end)));
        on.iter().try_for_each(|at| self.cluster.hosts[*at].pause_agent())
    }

    pub(super) fn kill_agents(&mut self, on: &[usize], end: Instant) {
        self.outages.extend(on.iter().map(|at| (Outage::Agent(*at), end)));
        on.iter().for_each(|at| self.cluster.hosts[*at].kill_agent());
        if self.backups.plan().is_none_or(|plan| plan.inc <= self.inc) {
            self.killed.extend(on);
        }
    }

    /// Kills etcd and whatever else the agents have started.
    fn kill_tools(&mut self, on: &[usize]) -> Result<(), Trouble> {
        for at in on {
            let host = &self.cluster.hosts[*at];
            let tools = process::tools_below(&self.cluster.dir().join(&host.name));
            tools
                .into_iter()
                .filter(|pid| Some(*pid) != host.agent_pid())
                .try_for_each(process::kill_and_await)?;
            self.outages.remove(&Outage::Etcd(*at));
        }
        Ok(())
    }

    pub(super) fn power_off(&mut self, on: &[usize], end: Instant) -> Result<(), Trouble> {
        self.kill_agents(on, end);
        self.kill_tools(on)
    }

    pub(super) fn wipe(&mut self, on: &[usize], what: Wipe, end: Instant) -> Result<(), Trouble> {
        if what == Wipe::DataAndState {
            self.kill_agents(on, end); // no process outlives its root disk
        }
        on.iter().try_for_each(|at| self.cluster.hosts[*at].pause_agent())?;
        self.kill_tools(on)?;
        self.ledger.disks.retain(|disk| !on.contains(&disk.machine));
        for host in on.iter().map(|at| &self.cluster.hosts[*at]) {
            if what != Wipe::Log {
                host.delete_data()?; // it outlasts a copy that is still being written
            }
            if what != Wipe::Log || host.data_dir().join("member/wal").exists() {
                host.wipe(what)?;
            }
            host.continue_agent()?;
        }
        Ok(())
    }

    fn damage_logs(&mut self, on: &[usize], percent: usize) -> Result<(), Trouble> {
        on.iter().try_for_each(|at| self.cluster.hosts[*at].pause_agent())?;
        self.kill_tools(on)?;
        self.ledger.disks.retain(|disk| !on.contains(&disk.machine));
        for host in on.iter().map(|at| &self.cluster.hosts[*at]) {
            host.damage_log(percent)?;
            host.continue_agent()?;
        }
        Ok(())
    }

    pub(super) fn destroy(&mut self, on: &[usize], end: Instant) -> Result<(), Trouble> {
        self.wipe(on, Wipe::DataAndState, end)?;
        self.destroyed.extend(on);
        on.iter().try_for_each(|at| self.cluster.hosts[*at].fresh_machine())
    }

    async fn damage_snapshot(&mut self, damage: Damage) -> Result<(), Trouble> {
        let key = self.backups.damage(self.inc, damage).await?;
        self.count("snapshots damaged", key.is_some().into());
        self.print(&key.map_or_else(
            || "  skipped: no other snapshot is left".into(),
            |key| format!("  damaged {key}"),
        ));
        Ok(())
    }

    async fn damage_object(&mut self, key: &str) -> Result<(), Trouble> {
        if let Err(why) = self.backups.bucket.damage(key, Damage::Truncated).await {
            self.print(&format!("  skipped: {why}"));
        }
        Ok(())
    }

    /// Runs a command that nobody suggested. It may be refused.
    pub(super) async fn interfere(&mut self, preferred: usize, line: &str) -> Result<(), Trouble> {
        let at = self.reachable(preferred);
        let words: Vec<&str> = line.split(' ').collect();
        let code = self.command(at, &words).await?;
        self.note_command(at, &words, code).await
    }

    async fn roll_back(&mut self, preferred: usize) -> Result<(), Trouble> {
        let Some(key) = self.backups.newest_usable(self.inc).map(|it| it.key()) else {
            return Ok(());
        };
        self.interfere(preferred, &format!("restore --rollback --from {key} --because drill")).await
    }

    /// This machine, or another one if its agent is down.
    fn reachable(&self, preferred: usize) -> usize {
        [preferred]
            .into_iter()
            .chain(self.machines())
            .find(|at| !self.is_out(Outage::Agent(*at)))
            .unwrap_or(preferred)
    }

    /// Records what an operator gave up by a command, unless it was refused. After other errors it may have been stored.
    pub(super) async fn note_command(
        &mut self,
        machine: usize,
        words: &[&str],
        code: Option<i32>,
    ) -> Result<(), Trouble> {
        if matches!(code, Some(10..=13)) {
            return Ok(());
        }
        match words {
            ["replace" | "remove", rest @ ..] => {
                let named =
                    self.cluster.hosts.iter().position(|it| rest.contains(&it.name.as_str()));
                let named = named.unwrap_or(machine);
                self.ledger.disks.retain(|disk| disk.machine != named);
                if self
                    .split
                    .as_ref()
                    .is_some_and(|it| it.on.contains(&named) && it.choices.is_empty())
                {
                    self.note_choice(Some(if words[0] == "remove" {
                        Choice::Remove
                    } else {
                        Choice::Replace
                    }));
                }
            }
            ["restore", "--keep", ..] if self.split.is_none() => {
                let text = "`restore --keep` was accepted, but no data has diverged";
                return if code == Some(0) { Err(Trouble(text.into())) } else { Ok(()) };
            }
            ["restore", rest @ ..] => {
                self.ledger.limit = None; // a request is its own approval
                if let Some(key) = rest.iter().skip_while(|word| **word != "--from").nth(1) {
                    self.ledger.roll_back(self.backups.bucket.manifest(key).await?.revision);
                } else if rest.contains(&"--undo") {
                    self.ledger
                        .roll_back(self.backups.restored_revision().min(self.shared_revision));
                }
                self.note_choice(match rest {
                    ["--keep", ..] => Some(Choice::Keep),
                    ["--rollback", ..] => Some(Choice::Rollback),
                    ["--undo", ..] => Some(Choice::Undo),
                    _ => None,
                });
            }
            _ => {}
        }
        Ok(())
    }
}
