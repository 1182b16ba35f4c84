//! A write to the lock table that fails for its sender, and is applied later (S23).

use super::World;
use protocol::turn::Effect;

/// The write that `delay-write` names.
pub(super) enum LateWrite {
    None,
    /// No agent has sent a write of this name yet.
    Awaited(String),
    /// This process has sent it.
    UnderWay(u64, Box<Effect>),
}

impl World {
    /// Holds the effect back if it is the awaited write, and returns whether it is.
    pub(super) fn delay_write(&mut self, agent: usize, effect: &Effect) -> bool {
        let is_it = matches!(&self.late_write, LateWrite::Awaited(name) if name == effect.name());
        if is_it {
            self.late_write =
                LateWrite::UnderWay(self.agents[agent].process, effect.clone().into());
        }
        is_it
    }

    /// Handles `deliver-write`.
    pub(super) fn deliver_write(&mut self) {
        let late = std::mem::replace(&mut self.late_write, LateWrite::None);
        let LateWrite::UnderWay(process, write) = late else { panic!("no write is under way") };
        self.execute(self.agent(process).expect("its sender still runs"), *write, None);
    }
}
