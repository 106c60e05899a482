//! One pass over a block's sorted changes: the twin of `_Pass` in `ledger/trie.py`. `ledger/trie_nodes.py` says what
//! nodes, places and moves are as bytes. Moves are stored in the order in which they are made, so that is the twin's too.

use std::ops::Range;

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

use crate::hashing::{Hash, hash_in, order, sha256};
use crate::{Irregular, regular};

const BUCKET_HEAD: &[u8] = b"\x18consilium/state-bucket/1\x00";
const BRANCH_HEAD: &[u8] = b"\x18consilium/state-branch/1\x00";
const BUCKET_KEYS_MAX: usize = 24;
const DEPTH_MAX: usize = 64;
const HASH_BYTES: usize = 32;
const PAIR_BYTES: usize = 64;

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
type Dict<'py> = Bound<'py, PyDict>;
/// Cached nodes by position, and the function that reads any other.
type Source<'py> = (Dict<'py>, Bound<'py, PyAny>);

/// What stands at the root afterwards, None where nothing changed; then branches, buckets and moves.
type Update<'py> = (Option<(Bytes<'py>, u8)>, Dict<'py>, Dict<'py>, Dict<'py>);

/// Apply ascending key hashes and their values' hashes to the trie whose root is of this kind. `cached` holds
/// branches and buckets by position that the reader would return, which saves a call for each.
#[pyfunction]
#[pyo3(signature = (reader, kind, keys, values, cached, /))]
pub fn apply_sorted<'py>(
    reader: &Bound<'py, PyAny>,
    kind: u8,
    keys: Vec<Bytes<'py>>,
    values: Vec<Option<Bytes<'py>>>,
    cached: (Dict<'py>, Dict<'py>),
) -> PyResult<Update<'py>> {
    let py = reader.py();
    let keys: Vec<Hash> = keys.iter().map(hash_in).collect::<PyResult<_>>()?;
    let values = values.iter().map(|value| value.as_ref().map(hash_in).transpose());
    let values: Vec<Option<Hash>> = values.collect::<PyResult<_>>()?;
    regular(keys.len() == values.len() && keys.is_sorted_by(|one, next| one < next))?;
    let pass = Pass {
        py,
        read_branch: (cached.0, reader.getattr("branch")?),
        read_bucket: (cached.1, reader.getattr("bucket")?),
        deletes: values.contains(&None),
        keys,
        values,
        branches: PyDict::new(py),
        buckets: PyDict::new(py),
        moves: PyDict::new(py),
    };
    let after = match pass.keys.len() {
        0 => None,
        count => pass.apply(&PyBytes::new(py, &[0]), kind, 0, 0..count)?,
    };
    let root = after.map(|(hash, kind)| (PyBytes::new(py, &hash), kind));
    Ok((root, pass.branches, pass.buckets, pass.moves))
}

struct Pass<'py> {
    py: Python<'py>,
    read_branch: Source<'py>,
    read_bucket: Source<'py>,
    keys: Vec<Hash>,
    values: Vec<Option<Hash>>,
    deletes: bool,
    branches: Dict<'py>,
    buckets: Dict<'py>,
    moves: Dict<'py>,
}

impl<'py> Pass<'py> {
    /// Apply some of the changes at the place `key`, where something of this kind stands. None where nothing changed.
    fn apply(&self, key: &Bytes<'py>, kind: u8, depth: usize, changes: Range<usize>) -> PyResult<Option<Child>> {
        match kind {
            BRANCH => self.branch(key, depth, changes),
            BUCKET => self.bucket(key, depth, changes),
            _ => {
                let pairs = self.merged(&[], changes);
                (!pairs.is_empty()).then(|| self.build(key, &pairs, depth)).transpose()
            }
        }
    }

    fn branch(&self, key: &Bytes<'py>, depth: usize, changes: Range<usize>) -> PyResult<Option<Child>> {
        regular(depth < DEPTH_MAX)?;
        let mut slots = slots_in(read(&self.read_branch, key)?.as_bytes())?;
        let mut changed = Vec::with_capacity(changes.len().min(slots.len()));
        let mut low = changes.start;
        while low < changes.end {
            let slot = nibble(&self.keys[low], depth);
            let end = low + self.keys[low..changes.end].partition_point(|path| nibble(path, depth) == slot);
            let child = self.place(depth + 1, &self.keys[low]);
            if let Some(after) = self.apply(&child, slots[slot].1, depth + 1, low..end)? {
                changed.push((child, slot, after));
            }
            low = end;
        }
        if changed.is_empty() {
            return Ok(None);
        }
        for (child, slot, after) in changed {
            self.moved(&child, slots[slot], after)?;
            slots[slot] = after;
        }
        if self.deletes && slots.iter().all(|child| child.1 != BRANCH) {
            if let Some(pairs) = self.pairs_below(key, &slots)? {
                return self.collapse(key, &slots, &pairs).map(Some);
            }
        }
        self.put_branch(key, &slots).map(Some)
    }

    fn bucket(&self, key: &Bytes<'py>, depth: usize, changes: Range<usize>) -> PyResult<Option<Child>> {
        let node = read(&self.read_bucket, key)?;
        let before = pairs_in(node.as_bytes())?;
        let pairs = self.merged(&before, changes);
        if pairs.len() == before.len() && pairs.iter().eq(before) {
            return Ok(None);
        }
        if pairs.is_empty() || pairs.len() > BUCKET_KEYS_MAX {
            self.buckets.set_item(key, self.py.None())?;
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

    /// The subtree over ascending pairs that share their first `depth` nibbles; at least one pair.
    fn build(&self, key: &Bytes<'py>, pairs: &[Pair], depth: usize) -> PyResult<Child> {
        if pairs.len() <= BUCKET_KEYS_MAX {
            return self.put_bucket(key, pairs);
        }
        regular(depth < DEPTH_MAX && pairs.is_sorted_by_key(|pair| nibble(pair, depth)))?;
        let mut slots = [GONE; 16];
        for inside in pairs.chunk_by(|one, next| nibble(one, depth) == nibble(next, depth)) {
            let child = self.place(depth + 1, &inside[0]);
            let after = self.build(&child, inside, depth + 1)?;
            self.moved(&child, GONE, after)?;
            slots[nibble(&inside[0], depth)] = after;
        }
        self.put_branch(key, &slots)
    }

    /// The pairs of the buckets below a branch; None where they are too many for one bucket.
    fn pairs_below(&self, key: &Bytes<'py>, slots: &Slots) -> PyResult<Option<Vec<Pair>>> {
        let mut pairs: Vec<Pair> = Vec::new();
        for (child, _) in self.children(key, slots) {
            let node = match self.buckets.get_item(&child)? {
                Some(changed) => bytes_in(changed)?,
                None => read(&self.read_bucket, &child)?,
            };
            pairs.extend(pairs_in(node.as_bytes())?);
            if pairs.len() > BUCKET_KEYS_MAX {
                return Ok(None);
            }
        }
        Ok(Some(pairs))
    }

    /// Fold the buckets below a branch that has become too small for one into a bucket in its place.
    fn collapse(&self, key: &Bytes<'py>, slots: &Slots, pairs: &[Pair]) -> PyResult<Child> {
        self.branches.set_item(key, self.py.None())?;
        for (child, mut before) in self.children(key, slots) {
            self.buckets.set_item(&child, self.py.None())?;
            if let Some(earlier) = self.moves.get_item(&child)? {
                let earlier = bytes_in(earlier)?;
                before.0.copy_from_slice(&earlier.as_bytes()[..HASH_BYTES]);
                before.1 = earlier.as_bytes()[PAIR_BYTES] >> 4;
            }
            match before.1 {
                NOTHING => self.moves.del_item(&child)?,
                _ => self.moved(&child, before, GONE)?,
            }
        }
        if pairs.is_empty() { Ok(GONE) } else { self.put_bucket(key, pairs) }
    }

    fn put_bucket(&self, key: &Bytes<'py>, pairs: &[Pair]) -> PyResult<Child> {
        let node = [BUCKET_HEAD, pairs.as_flattened()].concat();
        self.buckets.set_item(key, PyBytes::new(self.py, &node))?;
        Ok((sha256(&[&node]), BUCKET))
    }

    fn put_branch(&self, key: &Bytes<'py>, slots: &Slots) -> PyResult<Child> {
        let bitmap =
            |has: fn(u8) -> bool| slots.iter().rev().fold(0, |bits, child| bits << 1 | u16::from(has(child.1)));
        let mut node = Vec::with_capacity(BRANCH_HEAD.len() + 4 + 16 * HASH_BYTES);
        node.extend_from_slice(BRANCH_HEAD);
        node.extend(bitmap(|kind| kind != NOTHING).to_be_bytes());
        for (hash, _) in slots.iter().filter(|child| child.1 != NOTHING) {
            node.extend_from_slice(hash);
        }
        let hash = sha256(&[&node]);
        node.extend(bitmap(|kind| kind == BRANCH).to_be_bytes());
        self.branches.set_item(key, PyBytes::new(self.py, &node))?;
        Ok((hash, BRANCH))
    }

    fn moved(&self, key: &Bytes<'py>, before: Child, now: Child) -> PyResult<()> {
        let mut row = [before.1 << 4 | now.1; PAIR_BYTES + 1];
        row[..HASH_BYTES].copy_from_slice(&before.0);
        row[HASH_BYTES..PAIR_BYTES].copy_from_slice(&now.0);
        self.moves.set_item(key, PyBytes::new(self.py, &row))
    }

    /// The place at this depth on a path.
    fn place(&self, depth: usize, path: &[u8]) -> Bytes<'py> {
        let length = depth.div_ceil(2);
        let mut key = [depth as u8; 1 + HASH_BYTES];
        key[1..=length].copy_from_slice(&path[..length]);
        if depth % 2 == 1 {
            key[length] &= 0xF0;
        }
        PyBytes::new(self.py, &key[..=length])
    }

    /// The places below a branch at which something stands, and what.
    fn children(&self, key: &Bytes<'py>, slots: &Slots) -> impl Iterator<Item = (Bytes<'py>, Child)> {
        let (depth, nibbles) = (usize::from(key.as_bytes()[0]), &key.as_bytes()[1..]);
        (0u8..).zip(*slots).filter(|(_, child)| child.1 != NOTHING).map(move |(slot, child)| {
            let mut path = [0; HASH_BYTES];
            path[..nibbles.len()].copy_from_slice(nibbles);
            path[depth / 2] |= if depth % 2 == 0 { slot << 4 } else { slot };
            (self.place(depth + 1, &path), child)
        })
    }
}

fn nibble(path: &[u8], depth: usize) -> usize {
    usize::from(if depth % 2 == 0 { path[depth / 2] >> 4 } else { path[depth / 2] & 15 })
}

fn read<'py>((cached, reader): &Source<'py>, key: &Bytes<'py>) -> PyResult<Bytes<'py>> {
    bytes_in(cached.get_item(key)?.map_or_else(|| reader.call1((key,)), Ok)?)
}

fn bytes_in(value: Bound<'_, PyAny>) -> PyResult<Bytes<'_>> {
    value.cast_into().map_err(|_| Irregular::new_err(()))
}

fn pairs_in(node: &[u8]) -> PyResult<Vec<&Pair>> {
    let body = node.strip_prefix(BUCKET_HEAD).unwrap_or_default();
    let mut pairs: Vec<&Pair> = Vec::with_capacity(BUCKET_KEYS_MAX);
    pairs.extend(body.chunks(PAIR_BYTES).filter_map(|pair| <&Pair>::try_from(pair).ok()));
    regular((1..=BUCKET_KEYS_MAX).contains(&pairs.len()) && body.len() % PAIR_BYTES == 0)?;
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
