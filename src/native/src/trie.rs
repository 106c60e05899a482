//! The native version of `_Pass` in `ledger/trie.py`: one pass over a block's sorted changes. `ledger/trie_nodes.py`
//! defines nodes, positions and moves as bytes. Moves are stored in order, so both versions make them in the same order.

use std::ops::Range;

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

use crate::hashing::{Hash, hash_in, order, sha256};
use crate::node_cache::{Node, NodeCache, Nodes, Place};
use crate::{Irregular, msgpack, regular};

const BUCKET_HEAD: &[u8] = b"\x18consilium/state-bucket/1\x00";
const BRANCH_HEAD: &[u8] = b"\x18consilium/state-branch/1\x00";
const BUCKET_KEYS_MAX: usize = 24;
const DEPTH_MAX: usize = 64;
const HASH_BYTES: usize = 32;
const PAIR_BYTES: usize = 64;
/// The pass releases the GIL after this many changes (about 5 ms), so that a large block does not stall the event loop.
const YIELD_CHANGES: usize = 1_536;

const NOTHING: u8 = 0;
const BUCKET: u8 = 1;
const BRANCH: u8 = 2;

/// What stands at a place: its hash and its kind.
type Child = (Hash, u8);
const GONE: Child = ([0; HASH_BYTES], NOTHING);

/// A key's hash, then its value's.
type Pair = [u8; PAIR_BYTES];
type Slots = [Child; 16];
type Bytes<'py> = Bound<'py, PyBytes>;

/// The new root, or None if nothing changed; then the changed branches, the changed buckets and the encoded moves.
type Update<'py> = (Option<(Bytes<'py>, u8)>, Bound<'py, PyDict>, Nodes, Bytes<'py>);

/// Apply ascending key hashes and their value hashes to the trie whose root is of this kind. The pass looks for a
/// node in the caches of branches and buckets before it calls the reader.
#[pyfunction]
#[pyo3(signature = (reader, kind, keys, values, caches, /))]
pub fn apply_sorted<'py>(
    reader: &Bound<'py, PyAny>,
    kind: u8,
    keys: Vec<Bytes<'py>>,
    values: Vec<Option<Bytes<'py>>>,
    caches: Option<(Bound<'py, NodeCache>, Bound<'py, NodeCache>)>,
) -> PyResult<Update<'py>> {
    let py = reader.py();
    let keys: Vec<Hash> = keys.iter().map(hash_in).collect::<PyResult<_>>()?;
    let values = values.iter().map(|value| value.as_ref().map(hash_in).transpose());
    let values: Vec<Option<Hash>> = values.collect::<PyResult<_>>()?;
    regular(keys.len() == values.len() && keys.is_sorted_by(|one, next| order(one, next).is_lt()))?;
    let (branch_cache, bucket_cache) = caches.unzip();
    let mut pass = Pass {
        py,
        old_branches: Source { cache: branch_cache, read: reader.getattr("branch")? },
        old_buckets: Source { cache: bucket_cache, read: reader.getattr("bucket")? },
        deletes: values.contains(&None),
        branches: PyDict::new(py),
        buckets: Vec::with_capacity(2 * keys.len()),
        moves: Vec::with_capacity(3 * keys.len()),
        buffer: Vec::new(),
        keys,
        values,
    };
    let after = match pass.keys.len() {
        0 => None,
        count => pass.apply(&Place::ROOT, kind, 0, 0..count)?,
    };
    let root = after.map(|(hash, kind)| (PyBytes::new(py, &hash), kind));
    Ok((root, pass.branches, Nodes(pass.buckets), PyBytes::new(py, &encoded(&pass.moves))))
}

/// The branches or the buckets before the update.
struct Source<'py> {
    cache: Option<Bound<'py, NodeCache>>,
    read: Bound<'py, PyAny>,
}

impl Source<'_> {
    fn get(&self, key: &Place) -> PyResult<Node> {
        let py = self.read.py();
        if let Some(cache) = &self.cache
            && let Some(node) = cache.try_borrow()?.node(key.as_bytes())
        {
            return Ok(node.clone());
        }
        let node = self.read.call1((PyBytes::new(py, key.as_bytes()),))?;
        Ok(node.cast::<PyBytes>().map_err(|_| Irregular::new_err(()))?.as_bytes().into())
    }
}

/// A position, and what is there before and after the update.
type Move = (Place, Child, Child);

struct Pass<'py> {
    py: Python<'py>,
    old_branches: Source<'py>,
    old_buckets: Source<'py>,
    keys: Vec<Hash>,
    values: Vec<Option<Hash>>,
    deletes: bool,
    branches: Bound<'py, PyDict>,
    buckets: Vec<(Place, Option<Node>)>,
    moves: Vec<Move>,
    /// The node that is being encoded.
    buffer: Vec<u8>,
}

impl Pass<'_> {
    /// Apply some of the changes at the position `key`, which has a node of this kind. Return None if nothing changed.
    fn apply(&mut self, key: &Place, kind: u8, depth: usize, changes: Range<usize>) -> PyResult<Option<Child>> {
        if kind != BRANCH && changes.start / YIELD_CHANGES != changes.end / YIELD_CHANGES {
            self.py.detach(|| ());
        }
        match kind {
            BRANCH => self.branch(key, depth, changes),
            BUCKET => self.bucket(key, depth, changes),
            _ => {
                let pairs = self.merged(&[], changes);
                (!pairs.is_empty()).then(|| self.build(key, &pairs, depth)).transpose()
            }
        }
    }

    fn branch(&mut self, key: &Place, depth: usize, changes: Range<usize>) -> PyResult<Option<Child>> {
        regular(depth < DEPTH_MAX)?;
        let before = slots_in(&self.old_branches.get(key)?)?;
        let (mut slots, mut changed, first_bucket) = (before, 0u16, self.buckets.len());
        let mut low = changes.start;
        while low < changes.end {
            let slot = nibble(&self.keys[low], depth);
            let end = low + self.keys[low..changes.end].partition_point(|path| nibble(path, depth) == slot);
            if let Some(after) = self.apply(&child_of(key, slot), slots[slot].1, depth + 1, low..end)? {
                slots[slot] = after;
                changed |= 1 << slot;
            }
            low = end;
        }
        if changed == 0 {
            return Ok(None);
        }
        let first_move = self.moves.len();
        let changed = (0..slots.len()).filter(|slot| changed >> slot & 1 == 1);
        self.moves.extend(changed.map(|slot| (child_of(key, slot), before[slot], slots[slot])));
        if self.deletes
            && slots.iter().all(|child| child.1 != BRANCH)
            && let Some(pairs) = self.pairs_below(key, &slots, first_bucket)?
        {
            return self.collapse(key, &slots, &pairs, first_bucket, first_move).map(Some);
        }
        self.put_branch(key, &slots).map(Some)
    }

    fn bucket(&mut self, key: &Place, depth: usize, changes: Range<usize>) -> PyResult<Option<Child>> {
        let node = self.old_buckets.get(key)?;
        let before = pairs_in(&node)?;
        let pairs = self.merged(&before, changes);
        if pairs.len() == before.len() && pairs.iter().eq(before) {
            return Ok(None);
        }
        if pairs.is_empty() || pairs.len() > BUCKET_KEYS_MAX {
            self.buckets.push((*key, None));
        }
        if pairs.is_empty() {
            return Ok(Some(GONE));
        }
        self.build(key, &pairs, depth).map(Some)
    }

    /// Ascending pairs with some of the changes applied.
    fn merged(&self, mut rest: &[&Pair], changes: Range<usize>) -> Vec<Pair> {
        let mut pairs: Vec<Pair> = Vec::with_capacity(rest.len() + changes.len());
        for at in changes {
            let path = &self.keys[at];
            let (lower, higher) = rest.split_at(rest.partition_point(|pair| order(*pair, path).is_lt()));
            pairs.extend(lower.iter().copied());
            rest = match higher {
                [same, others @ ..] if same.starts_with(path) => others,
                others => others,
            };
            if let Some(value) = &self.values[at] {
                let mut pair = [0; PAIR_BYTES];
                pair[..HASH_BYTES].copy_from_slice(path);
                pair[HASH_BYTES..].copy_from_slice(value);
                pairs.push(pair);
            }
        }
        pairs.extend(rest.iter().copied());
        pairs
    }

    /// Build the subtree over one or more ascending pairs that share their first `depth` nibbles.
    fn build(&mut self, key: &Place, pairs: &[Pair], depth: usize) -> PyResult<Child> {
        if pairs.len() <= BUCKET_KEYS_MAX {
            return Ok(self.put_bucket(key, pairs));
        }
        regular(depth < DEPTH_MAX && pairs.is_sorted_by_key(|pair| nibble(pair, depth)))?;
        let mut slots = [GONE; 16];
        for inside in pairs.chunk_by(|one, next| nibble(one, depth) == nibble(next, depth)) {
            let slot = nibble(&inside[0], depth);
            let child = child_of(key, slot);
            slots[slot] = self.build(&child, inside, depth + 1)?;
            self.moves.push((child, GONE, slots[slot]));
        }
        self.put_branch(key, &slots)
    }

    /// Return the pairs of the buckets below a branch, or None if they are too many for one bucket. The buckets that
    /// changed below it begin at the index `first_bucket`.
    fn pairs_below(&self, key: &Place, slots: &Slots, first_bucket: usize) -> PyResult<Option<Vec<Pair>>> {
        let mut pairs: Vec<Pair> = Vec::new();
        for (child, _) in children(key, slots) {
            let node = match self.buckets[first_bucket..].iter().find(|changed| changed.0 == child) {
                Some((_, Some(node))) => node.clone(),
                _ => self.old_buckets.get(&child)?,
            };
            pairs.extend(pairs_in(&node)?);
            if pairs.len() > BUCKET_KEYS_MAX {
                return Ok(None);
            }
        }
        Ok(Some(pairs))
    }

    /// Replace a branch that has too few keys, and its buckets, with one bucket. The changes of its buckets begin at
    /// the index `first_bucket`, and their moves at `first_move`.
    fn collapse(
        &mut self,
        key: &Place,
        slots: &Slots,
        pairs: &[Pair],
        first_bucket: usize,
        first_move: usize,
    ) -> PyResult<Child> {
        self.branches.set_item(PyBytes::new(self.py, key.as_bytes()), self.py.None())?;
        for (child, now) in children(key, slots) {
            match self.buckets[first_bucket..].iter_mut().find(|changed| changed.0 == child) {
                Some(changed) => changed.1 = None,
                None => self.buckets.push((child, None)),
            }
            match (first_move..self.moves.len()).find(|at| self.moves[*at].0 == child) {
                Some(at) if self.moves[at].1.1 == NOTHING => _ = self.moves.remove(at),
                Some(at) => self.moves[at].2 = GONE,
                None => self.moves.push((child, now, GONE)),
            }
        }
        Ok(if pairs.is_empty() { GONE } else { self.put_bucket(key, pairs) })
    }

    fn put_bucket(&mut self, key: &Place, pairs: &[Pair]) -> Child {
        let node = &mut self.buffer;
        node.clear();
        node.extend_from_slice(BUCKET_HEAD);
        node.extend_from_slice(pairs.as_flattened());
        self.buckets.push((*key, Some(node.as_slice().into())));
        (sha256(&[node]), BUCKET)
    }

    fn put_branch(&mut self, key: &Place, slots: &Slots) -> PyResult<Child> {
        let bitmap =
            |has: fn(u8) -> bool| slots.iter().rev().fold(0, |bits, child| bits << 1 | u16::from(has(child.1)));
        let node = &mut self.buffer;
        node.clear();
        node.extend_from_slice(BRANCH_HEAD);
        node.extend(bitmap(|kind| kind != NOTHING).to_be_bytes());
        for (hash, _) in slots.iter().filter(|child| child.1 != NOTHING) {
            node.extend_from_slice(hash);
        }
        let hash = sha256(&[node]);
        node.extend(bitmap(|kind| kind == BRANCH).to_be_bytes());
        self.branches.set_item(PyBytes::new(self.py, key.as_bytes()), PyBytes::new(self.py, node))?;
        Ok((hash, BRANCH))
    }
}

/// Encode moves as the value of their row: a map from each position to its move.
fn encoded(moves: &[Move]) -> Vec<u8> {
    let mut out = Vec::with_capacity(moves.len() * (PAIR_BYTES + 16));
    msgpack::map_header(&mut out, moves.len());
    for (key, before, now) in moves {
        let mut row = [before.1 << 4 | now.1; PAIR_BYTES + 1];
        row[..HASH_BYTES].copy_from_slice(&before.0);
        row[HASH_BYTES..PAIR_BYTES].copy_from_slice(&now.0);
        msgpack::bin(&mut out, key.as_bytes());
        msgpack::bin(&mut out, &row);
    }
    out
}

/// Return the position of a branch's child.
fn child_of(key: &Place, slot: usize) -> Place {
    let (mut child, depth) = (*key, usize::from(key.0[0]));
    child.0[0] += 1;
    child.0[1 + depth / 2] |= (if depth % 2 == 0 { slot << 4 } else { slot }) as u8;
    child
}

/// Return a branch's children with their positions.
fn children(key: &Place, slots: &Slots) -> impl Iterator<Item = (Place, Child)> {
    (0..).zip(*slots).filter(|(_, child)| child.1 != NOTHING).map(|(slot, child)| (child_of(key, slot), child))
}

fn nibble(path: &[u8], depth: usize) -> usize {
    usize::from(if depth.is_multiple_of(2) { path[depth / 2] >> 4 } else { path[depth / 2] & 15 })
}

fn pairs_in(node: &[u8]) -> PyResult<Vec<&Pair>> {
    let body = node.strip_prefix(BUCKET_HEAD).unwrap_or_default();
    let mut pairs: Vec<&Pair> = Vec::with_capacity(BUCKET_KEYS_MAX);
    pairs.extend(body.chunks(PAIR_BYTES).filter_map(|pair| <&Pair>::try_from(pair).ok()));
    regular((1..=BUCKET_KEYS_MAX).contains(&pairs.len()) && body.len().is_multiple_of(PAIR_BYTES))?;
    regular(pairs.is_sorted_by(|one, next| order(*one, *next).is_lt()))?;
    Ok(pairs)
}

fn slots_in(node: &[u8]) -> PyResult<Slots> {
    let Some([high, low, hashes @ .., below_high, below_low]) = node.strip_prefix(BRANCH_HEAD) else {
        return Err(Irregular::new_err(()));
    };
    let (bitmap, below) = (u16::from_be_bytes([*high, *low]), u16::from_be_bytes([*below_high, *below_low]));
    regular(hashes.len() == HASH_BYTES * bitmap.count_ones() as usize && below & !bitmap == 0)?;
    let mut slots = [GONE; 16];
    for (slot, hash) in (0..16).filter(|slot| bitmap >> slot & 1 == 1).zip(hashes.chunks(HASH_BYTES)) {
        slots[slot].0.copy_from_slice(hash);
        slots[slot].1 = if below >> slot & 1 == 1 { BRANCH } else { BUCKET };
    }
    Ok(slots)
}
