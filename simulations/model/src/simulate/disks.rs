//! Injects faults of disks: they are lost, emptied, swapped, copied, replaced by empty ones, or put back to
//! an older copy.

use super::{
    Fault, Planned, ScheduledEvent, Sim,
    faults::{FollowUp, Image},
};
use crate::world::{
    etcd::MemberState,
    machine::{Clock, Machine, Volume},
};
use protocol::observation::PersistentState;

/// The least age of an image that a machine is put back to, in milliseconds. It has to be more than a minute,
/// because agents record their member's progress once a minute.
const IMAGE_AGE: u64 = 150_000;

/// How long the machine is off meanwhile, in milliseconds. By then all its writes have arrived.
const PUTTING_BACK: u64 = 40_000;

impl Sim {
    pub(super) fn inject_disk_fault(&mut self, machine: usize, planned: Planned) {
        let Planned { fault, duration, pick, .. } = planned;
        match fault {
            Fault::Destroyed => {
                self.destroy(machine);
                self.machines[machine].volume = None;
                if !self.is_copied(machine) {
                    self.follow_up(duration, FollowUp::Replace(machine, None));
                }
            }
            Fault::VolumeMoved => {
                self.destroy(machine);
                let volume = self.machines[machine].volume.take();
                if !self.is_copied(machine) {
                    self.follow_up(duration, FollowUp::Replace(machine, volume.map(Box::new)));
                }
            }
            // a third of them lose the log only
            Fault::Wiped if duration % 3 == 1 && !self.hides_a_branch(machine) => {
                self.machines[machine].lose_log()
            }
            Fault::Wiped => self.machines[machine].wipe(),
            Fault::RootLost => {
                self.power_cut(machine, duration);
                self.machines[machine].root = PersistentState::default();
                self.machines[machine].held_for = None;
            }
            Fault::Unmounted => {
                let volume = self.machines[machine].volume.take();
                self.machines[machine].etcd = None;
                if let Some(volume) = volume {
                    self.follow_up(duration, FollowUp::Remount(machine, Box::new(volume)));
                }
            }
            Fault::VolumesSwapped => {
                let other = pick as usize / 7 % self.machines.len();
                if self.swap_volumes(machine, other, duration) {
                    self.follow_up(duration * 8, FollowUp::SwapBack(machine, other, duration));
                }
            }
            Fault::Cloned => self.clone_machine(machine, duration),
            Fault::SecondCluster => self.add_second_cluster(machine, duration),
            Fault::VolumeReplaced => self.replace_volume(machine, duration, pick % 3 == 0),
            Fault::PutBack => self.copy_disks(machine, pick % 2 == 0, duration),
            _ => {
                let here = &mut self.machines[machine];
                here.etcd = None;
                here.dir_mut().spoiled = here.dir().member.is_some();
            }
        }
    }

    /// Mounts an empty volume in place of the member's. If that was a mistake, the member's volume comes back
    /// soon.
    fn replace_volume(&mut self, machine: usize, duration: u64, by_mistake: bool) {
        if self.machines[machine].volume.is_none() {
            return;
        }
        self.power_cut(machine, duration % 2_000);
        let fs = format!("fs-{}-{}", self.machines[machine].instance, self.now);
        let its_own = self.mount(machine, Some(Volume { fs, ..Volume::default() }));
        if let Some(volume) = its_own.filter(|_| by_mistake) {
            let soon = self.options.pace.timers().permanent.0 / 2;
            self.follow_up(soon, FollowUp::MountOwnVolume(machine, Box::new(volume)));
        }
    }

    /// Mounts the member's own volume again, unless a member was begun on the wrong one.
    pub(super) fn mount_own_volume(&mut self, machine: usize, volume: Volume) {
        let here = &mut self.machines[machine];
        let bare = here.dir().member.is_none() && here.dir().restored.is_empty();
        if bare && !here.terminated && here.volume.is_some() {
            here.etcd = None;
            self.mount(machine, Some(volume));
        }
    }

    /// Takes an image of the machine's disks, or of its data volume alone, and puts it back after a while.
    fn copy_disks(&mut self, machine: usize, whole: bool, duration: u64) {
        let here = &self.machines[machine];
        if let Some(volume) = here.volume.clone() {
            let root = whole.then(|| here.root.clone());
            let image = Image { volume: Volume { older: true, ..volume }, root };
            self.follow_up(IMAGE_AGE + duration, FollowUp::PutBack(machine, Box::new(image)));
        }
    }

    /// Puts a machine back to an image of its disks.
    pub(super) fn put_back(&mut self, machine: usize, image: Image) {
        let here = &self.machines[machine];
        let same = here.volume.as_ref().is_some_and(|volume| volume.fs == image.volume.fs);
        let can = same && here.on && !here.terminated && !self.table_deleted;
        if !can || !self.is_recognized(machine, &image.volume) {
            return;
        }
        let name = here.instance.0.clone();
        self.say(&name, "!! is put back to an older copy of its disks");
        self.power_cut(machine, PUTTING_BACK);
        let here = &mut self.machines[machine];
        let marker = here.memory().fence_marker.map(|marker| (here.instance.clone(), marker));
        self.history.markers_put_back.extend(marker);
        here.volume = Some(image.volume);
        if let Some(root) = image.root {
            here.root = root;
        }
    }

    /// Whether agents can recognize the image as an older copy: the lock table has the member at a later
    /// index or incarnation. They can't if the copy is less than two minutes old, or from before the member's first
    /// election (`docs/reference/data-directory.md`).
    fn is_recognized(&self, machine: usize, copy: &Volume) -> bool {
        let here = &self.machines[machine];
        let Some(state) = &copy.member else { return true };
        let records = self.records();
        let seat = records.seat(self.seat_of(machine));
        let ran = seat.ran.as_ref();
        let reached =
            seat.reached.filter(|it| ran.is_some_and(|ran| ran.member_id == it.member_id));
        let same = |now: &MemberState| {
            (now.id, now.last(), now.term) == (state.id, state.last(), state.term)
        };
        let earlier = ran.zip(copy.incarnation.as_ref()).is_some_and(|(ran, of)| of.inc < ran.inc);
        here.dir().member.as_ref().is_some_and(same)
            || !state.is_new()
                && reached.is_some_and(|reached| reached.index > state.log.len() as u64)
            || earlier
    }

    /// Two machines lose power, and come back with each other's volumes. Returns whether that was possible.
    pub(super) fn swap_volumes(&mut self, one: usize, other: usize, duration: u64) -> bool {
        let there = |at: usize| {
            let here = &self.machines[at];
            // nobody mounts one cluster's volume in the data directory of another
            !here.terminated && !here.is_second() && here.volume.is_some()
        };
        let can = one != other && there(one) && there(other);
        let can = can && !self.is_copy(one, other) && !self.is_copy(other, one);
        if can {
            self.power_cut(one, duration);
            self.power_cut(other, duration);
            let mine = self.machines[one].volume.take();
            let theirs = self.mount(other, mine);
            self.mount(one, theirs);
        }
        can
    }

    /// Mounts a volume, and returns the one that was mounted.
    pub(super) fn mount(&mut self, machine: usize, volume: Option<Volume>) -> Option<Volume> {
        let here = &mut self.machines[machine];
        let fs = volume.as_ref().map(|volume| &volume.fs);
        if let Some(other) = fs.filter(|fs| **fs != here.mounted.0) {
            here.mounted = (other.clone(), here.moment(self.now));
        }
        std::mem::replace(&mut here.volume, volume)
    }

    /// Whether the volume at `other` has a copy of the member that machine `at` ran. Started from it, the
    /// member would have forgotten its votes.
    fn is_copy(&self, at: usize, other: usize) -> bool {
        let ran = self.ran_on(at);
        ran.zip(self.machines[other].volume.as_ref()).is_some_and(|(ran, volume)| {
            let member = volume.member.as_ref().filter(|_| volume.fs != ran.fs);
            member.is_some_and(|member| member.id == ran.member_id)
        })
    }

    /// The volumes that are not mounted anywhere at the moment.
    pub(super) fn detached(&self) -> impl Iterator<Item = &Volume> {
        self.queue.values().filter_map(|what| match what {
            ScheduledEvent::FollowUp(follow_up) => match &**follow_up {
                FollowUp::Remount(_, volume)
                | FollowUp::MountOwnVolume(_, volume)
                | FollowUp::Replace(_, Some(volume)) => Some(&**volume),
                _ => None,
            },
            _ => None,
        })
    }

    /// Whether a machine exists in the place of this one.
    pub(super) fn is_copied(&self, machine: usize) -> bool {
        let place = &self.machines[machine].place;
        self.machines.iter().any(|other| !other.terminated && other.place == *place)
    }

    /// Starts a copy of a machine, with both disks and an instance id of its own.
    fn clone_machine(&mut self, machine: usize, duration: u64) {
        if self.machines.len() > 12 || self.is_copied_twice(machine) {
            return;
        }
        let mut copy = self.machines[machine].clone();
        copy.instance = self.next_instance(&copy.place);
        copy.clock = Clock { offset: self.rng.u64(1..1_000_000), pace: 1000 };
        if let Some(volume) = &mut copy.volume {
            volume.fs = format!("fs-{}", copy.instance);
        }
        copy.underlay.fs = format!("root-{}", copy.instance);
        (copy.etcd, copy.on, copy.frozen) = (None, true, false);
        copy.start_allowed = false;
        self.machines.push(copy);
        let at = self.machines.len() - 1;
        self.start_agent(at);
        self.follow_up(duration * 4, FollowUp::Destroy(at));
    }

    /// Starts the agent of another cluster on the same host, with a data directory and ports of its own.
    fn add_second_cluster(&mut self, machine: usize, duration: u64) {
        let here = &self.machines[machine];
        if !here.on || here.root.ran.is_none() {
            return; // before that, nothing on record distinguishes the two
        }
        let (name, instance) = (here.name.clone(), here.instance.0.clone());
        let mut second = Machine::new(&name, &instance, here.clock);
        second.place.clone_from(&here.place);
        second.peer_url = format!("http://{name}:3380");
        second.data_dir = "/var/lib/second".to_owned();
        second.volume = Some(Volume { fs: format!("fs-{instance}-second"), ..Volume::default() });
        self.machines.push(second);
        let at = self.machines.len() - 1;
        self.start_agent(at);
        self.follow_up(duration, FollowUp::Destroy(at));
    }

    fn is_copied_twice(&self, machine: usize) -> bool {
        let place = &self.machines[machine].place;
        self.machines.iter().filter(|other| !other.terminated && other.place == *place).count() > 1
    }

    pub(super) fn next_instance(&self, place: &str) -> protocol::cluster::Instance {
        let known = self.machines.iter().filter(|machine| machine.place == place).count();
        protocol::cluster::Instance(format!("{place}{}", known + 1))
    }
}
