//! The registry of a gateway's connections: a slab indexed by the low bits of the connection id.
//!
//! Invariant: an id is never reused, so a late delivery to a closed connection finds nothing, even if its slab index
//! has been reused.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fanout::Limits;
use hashbrown::HashMap;
use logstore::id::{ConnectionId, HistoryId, UserId};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use crate::edge::connection::{Connection, INDEX_BITS, LaggingSet, OutputBudget, SLAB_CAPACITY, slab_index};

/// The table of all connections on a gateway, with an index by user.
pub struct Registry {
    slab: RwLock<ConnectionSlab>,
    users: Mutex<HashMap<UserId, Vec<ConnectionId>>>,
    serial: AtomicU64,
    connections_max: usize,
    budget: Arc<OutputBudget>,
}

/// A table of connections, looked up by their integer index in a slab allocator.
#[derive(Default)]
pub struct ConnectionSlab {
    places: Vec<Option<Arc<Connection>>>,
    free: Vec<u32>,
}

impl ConnectionSlab {
    /// The connection with this id, if it is still registered.
    pub fn get(&self, id: ConnectionId) -> Option<&Arc<Connection>> {
        self.places.get(slab_index(id))?.as_ref().filter(|connection| connection.id() == id)
    }

    fn len(&self) -> usize {
        self.places.len() - self.free.len()
    }
}

impl Registry {
    /// Creates an empty registry. `serial_start` seeds the counter from which connection ids are built, and should be
    /// random.
    pub fn new(limits: &Limits, serial_start: u64) -> Registry {
        // Starting the connection id counter below 2^43 leaves at least 2^43 values before it overflows. Adding 1
        // avoids id 0, which means no connection.
        let serial = AtomicU64::new(serial_start % (1 << 43) + 1);
        let connections_max = (limits.connections as usize).min(SLAB_CAPACITY);
        let budget = Arc::new(OutputBudget::new(limits));
        Registry { slab: RwLock::default(), users: Mutex::default(), serial, connections_max, budget }
    }

    /// Registers a new connection. Returns `None` at the connection limit.
    pub fn enter(&self, history: HistoryId) -> Option<Arc<Connection>> {
        let mut slab = self.slab.write();
        if slab.len() >= self.connections_max {
            return None;
        }
        let place = slab.free.pop().unwrap_or_else(|| {
            slab.places.push(None);
            slab.places.len() as u32 - 1
        });
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        let id = ConnectionId(serial << INDEX_BITS | u64::from(place));
        let connection = Arc::new(Connection::new(id, history, Arc::clone(&self.budget)));
        slab.places[place as usize] = Some(Arc::clone(&connection));
        Some(connection)
    }

    /// Records a user's sign-in on a connection. If the user now exceeds their connection limit, returns their oldest
    /// connection, which the caller must close.
    pub fn sign_in(&self, user: UserId, connection: ConnectionId, user_connections_max: u64) -> Option<ConnectionId> {
        let mut users = self.users.lock();
        let connections = users.entry(user).or_default();
        connections.push(connection);
        (connections.len() as u64 > user_connections_max.max(1)).then(|| connections.remove(0))
    }

    /// The connections on which a user is signed in.
    pub fn of_user(&self, user: UserId) -> Vec<Arc<Connection>> {
        let ids = self.users.lock().get(&user).cloned().unwrap_or_default();
        ids.into_iter().filter_map(|id| self.get(id)).collect()
    }

    /// Unregisters a closed connection.
    pub fn remove(&self, connection: ConnectionId, user: Option<UserId>) {
        if let Some(user) = user {
            self.sign_out(user, connection);
        }
        let mut slab = self.slab.write();
        if slab.get(connection).is_some() {
            let place = slab_index(connection);
            slab.places[place] = None;
            slab.free.push(place as u32);
        }
    }

    fn sign_out(&self, user: UserId, connection: ConnectionId) {
        let mut users = self.users.lock();
        if let Some(connections) = users.get_mut(&user) {
            connections.retain(|id| *id != connection);
            if connections.is_empty() {
                users.remove(&user);
            }
        }
    }

    /// Locks the slab for lookups. No connection can be added or removed while the guard is held.
    pub fn read(&self) -> RwLockReadGuard<'_, ConnectionSlab> {
        self.slab.read()
    }

    /// The set of connections whose clients read too slowly to receive live deliveries.
    pub fn lagging(&self) -> &LaggingSet {
        &self.budget.lagging
    }

    /// The connection with this id.
    pub fn get(&self, id: ConnectionId) -> Option<Arc<Connection>> {
        self.slab.read().get(id).cloned()
    }

    /// A snapshot of all connections.
    pub fn all(&self) -> Vec<Arc<Connection>> {
        self.slab.read().places.iter().flatten().cloned().collect()
    }

    /// Number of connections.
    pub fn len(&self) -> usize {
        self.slab.read().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registry(connections: u64, serial_start: u64) -> Registry {
        Registry::new(&Limits { connections, ..Limits::default() }, serial_start)
    }

    #[test]
    fn a_closed_connections_id_finds_nothing_even_if_its_index_is_reused() {
        let registry = registry(2, 7);
        let first = registry.enter(HistoryId(1)).unwrap().id();
        registry.remove(first, None);
        let second = registry.enter(HistoryId(1)).unwrap().id();
        assert_eq!(first.0 & 0xfffff, second.0 & 0xfffff);
        assert!(registry.get(first).is_none());
        assert_eq!(registry.get(second).unwrap().id(), second);
        registry.remove(first, None);
        assert_eq!(registry.len(), 1);
    }

    #[test]
    fn a_full_registry_refuses_connections_until_one_closes() {
        let registry = registry(2, u64::MAX);
        let first = registry.enter(HistoryId(1)).unwrap().id();
        registry.enter(HistoryId(1)).unwrap();
        assert!(registry.enter(HistoryId(1)).is_none());
        registry.remove(first, None);
        assert!(registry.enter(HistoryId(1)).is_some());
    }

    #[test]
    fn a_users_oldest_connection_is_evicted() {
        let registry = registry(9, 0);
        let ids: Vec<_> = (0..3).map(|_| registry.enter(HistoryId(1)).unwrap().id()).collect();
        assert_eq!(registry.sign_in(UserId(1), ids[0], 2), None);
        assert_eq!(registry.sign_in(UserId(1), ids[1], 2), None);
        assert_eq!(registry.sign_in(UserId(2), ids[0], 2), None);
        assert_eq!(registry.sign_in(UserId(1), ids[2], 2), Some(ids[0]));
        registry.remove(ids[1], Some(UserId(1)));
        assert_eq!(registry.sign_in(UserId(1), ids[1], 2), None);
    }
}
