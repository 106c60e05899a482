//! The native version of `NodeCache` in `storage/node_cache.py`, which documents each method.
//!
//! It does not cache a node whose position has more than eight bytes. No real state has a node below depth 14.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

const ENTRY_OVERHEAD_BYTES: usize = 160;
const EVICTED_PARTS: usize = 256;
const PLACE_BYTES_MAX: usize = 33;

/// A node's position: its depth, and then its packed nibbles.
#[derive(Clone, Copy, PartialEq)]
pub struct Place(pub [u8; PLACE_BYTES_MAX]);

impl Place {
    pub const ROOT: Self = Self([0; PLACE_BYTES_MAX]);

    pub fn as_bytes(&self) -> &[u8] {
        &self.0[..=usize::from(self.0[0]).div_ceil(2)]
    }
}

/// An encoded node. It is not a Python object, because Python has a separate allocator for small objects and would
/// retain that memory after the nodes have grown beyond them.
pub type Node = Arc<[u8]>;

/// New and deleted nodes by position. They stay in Rust on their way from the trie update to the cache.
#[pyclass(frozen, module = "consilium.ledger._native")]
pub struct Nodes(pub Vec<(Place, Option<Node>)>);

#[pymethods]
impl Nodes {
    fn items<'py>(&self, py: Python<'py>) -> Vec<(Bound<'py, PyBytes>, Option<&[u8]>)> {
        self.0.iter().map(|(place, node)| (PyBytes::new(py, place.as_bytes()), node.as_deref())).collect()
    }
}

/// The first eight bytes of a position.
type Key = u64;

#[pyclass(module = "consilium.ledger._native")]
#[derive(Default)]
pub struct NodeCache {
    /// Each node with the serial number of its insertion.
    nodes: HashMap<Key, (Node, u64)>,
    /// The insertions, oldest first. An insertion is obsolete if `nodes` does not have its serial number.
    queue: VecDeque<(Key, u64)>,
    insertions: u64,
    #[pyo3(get)]
    bytes_held: usize,
}

#[pymethods]
impl NodeCache {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    fn get(&self, place: &[u8]) -> Option<&[u8]> {
        self.node(place).map(Arc::as_ref)
    }

    /// `nodes` is a dict, or the `Nodes` of a trie update.
    fn put_all(&mut self, nodes: &Bound<'_, PyAny>) -> PyResult<()> {
        if let Ok(nodes) = nodes.cast::<Nodes>() {
            for (place, node) in &nodes.get().0 {
                self.put(place.as_bytes(), node.clone());
            }
        } else {
            for (place, node) in nodes.cast::<PyDict>()? {
                self.put(place.extract()?, node.extract::<Option<&[u8]>>()?.map(Node::from));
            }
        }
        if self.queue.len() > 2 * self.nodes.len() {
            self.queue.retain(|(key, serial)| self.nodes.get(key).is_some_and(|held| held.1 == *serial));
        }
        Ok(())
    }

    fn evict<'py>(&mut self, py: Python<'py>, bytes_max: isize) -> PyResult<Bound<'py, PyDict>> {
        let (oldest, bytes_max) = (PyDict::new(py), bytes_max.max(0).unsigned_abs());
        let target = if self.bytes_held > bytes_max { bytes_max - bytes_max / EVICTED_PARTS } else { bytes_max };
        while self.bytes_held > target {
            let Some((key, serial)) = self.queue.pop_front() else { break };
            match self.nodes.entry(key) {
                Entry::Occupied(held) if held.get().1 == serial => {
                    let (node, place) = (held.remove().0, key.to_be_bytes());
                    self.bytes_held -= size_of(&node);
                    oldest.set_item(PyBytes::new(py, &place[..=usize::from(place[0]).div_ceil(2)]), &*node)?;
                }
                _ => {}
            }
        }
        Ok(oldest)
    }

    fn __len__(&self) -> usize {
        self.nodes.len()
    }
}

impl NodeCache {
    pub fn node(&self, place: &[u8]) -> Option<&Node> {
        self.nodes.get(&key_of(place)?).map(|(node, _)| node)
    }

    fn put(&mut self, place: &[u8], node: Option<Node>) {
        let Some(key) = key_of(place) else { return };
        self.bytes_held += node.as_ref().map_or(0, size_of);
        let old = match (self.nodes.entry(key), node) {
            (Entry::Occupied(mut held), Some(node)) => Some(std::mem::replace(&mut held.get_mut().0, node)),
            (Entry::Occupied(held), None) => Some(held.remove().0),
            (Entry::Vacant(free), Some(node)) => {
                self.insertions += 1;
                self.queue.push_back((key, self.insertions));
                free.insert((node, self.insertions));
                None
            }
            (Entry::Vacant(_), None) => None,
        };
        self.bytes_held -= old.as_ref().map_or(0, size_of);
    }
}

/// Return the key of a position, or None if it is too long or malformed.
fn key_of(place: &[u8]) -> Option<Key> {
    let mut key = [0; 8];
    key.get_mut(..place.len())?.copy_from_slice(place);
    (place.len() == 1 + usize::from(key[0]).div_ceil(2)).then_some(Key::from_be_bytes(key))
}

fn size_of(node: &Node) -> usize {
    node.len() + ENTRY_OVERHEAD_BYTES
}
