//! Has no code of its own. Its `tests` run the whole agent, with real etcd or in simulated time.
