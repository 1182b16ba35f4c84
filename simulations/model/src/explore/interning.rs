//! Stores each different value once and gives it a number, so that a state is only a few numbers.
//!
//! In: coordinators, machines, tables. Out: their numbers. Equal input always leads to the same turn, so
//! the coordinator takes each turn once and the result is looked up afterwards. Only that makes an
//! exhaustive search fast enough.

use super::engine::Mixer;
use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hash},
    sync::Arc,
};

/// A map for look-ups. Its order is arbitrary, so nothing iterates over it.
pub(super) type Memo<K, V> = HashMap<K, V, BuildHasherDefault<Mixer>>;

/// Values of one type, numbered from 1. 0 stands for no value.
#[derive(Debug)]
pub(super) struct Interned<T> {
    things: Vec<Arc<T>>,
    numbers: Memo<Arc<T>, u32>,
}

impl<T: Eq + Hash> Interned<T> {
    pub(super) fn new() -> Self {
        Self { things: Vec::new(), numbers: Memo::default() }
    }

    pub(super) fn put(&mut self, thing: T) -> u32 {
        if let Some(number) = self.numbers.get(&thing) {
            return *number;
        }
        let thing = Arc::new(thing);
        self.things.push(Arc::clone(&thing));
        let number = u32::try_from(self.things.len()).expect("fewer than 2^32 values");
        self.numbers.insert(thing, number);
        number
    }

    pub(super) fn get(&self, number: u32) -> &Arc<T> {
        &self.things[number as usize - 1]
    }
}
