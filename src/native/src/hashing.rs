//! SHA-256 under a prefix (`ledger/crypto.py`), and the root of RFC 6962 (`ledger/merkle.py`).

use std::cmp::Ordering;

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use sha2::{Digest, Sha256};

use crate::Irregular;

pub type Hash = [u8; 32];

/// The prefix under which a state key is hashed.
pub const KEY_PREFIX: &[u8] = b"\x15consilium/state-key/1\x00";

pub fn hash_in(value: &Bound<'_, PyBytes>) -> PyResult<Hash> {
    value.as_bytes().try_into().map_err(|_| Irregular::new_err(()))
}

/// Compare the hashes at the start of two slices. The first eight bytes nearly always decide, which is fast.
pub fn order(one: &[u8], other: &[u8]) -> Ordering {
    let head = |hash: &[u8]| u64::from_be_bytes(std::array::from_fn(|at| hash[at]));
    head(one).cmp(&head(other)).then_with(|| one[..32].cmp(&other[..32]))
}

pub fn sha256(parts: &[&[u8]]) -> Hash {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize().into()
}

#[pyfunction]
#[pyo3(signature = (prefix, part, /))]
pub fn digest<'py>(py: Python<'py>, prefix: &[u8], part: &[u8]) -> Bound<'py, PyBytes> {
    PyBytes::new(py, &sha256(&[prefix, part]))
}

/// The digest of each part; None stays None.
#[pyfunction]
#[pyo3(signature = (prefix, parts, /))]
pub fn digests<'py>(
    py: Python<'py>,
    prefix: &[u8],
    parts: Vec<Option<Bound<'py, PyBytes>>>,
) -> Vec<Option<Bound<'py, PyBytes>>> {
    let of = |part: Bound<'py, PyBytes>| digest(py, prefix, part.as_bytes());
    parts.into_iter().map(|part| part.map(of)).collect()
}

#[pyfunction]
#[pyo3(signature = (leaves, /))]
pub fn merkle_root<'py>(py: Python<'py>, leaves: Vec<Bound<'py, PyBytes>>) -> Bound<'py, PyBytes> {
    let mut row: Vec<Hash> = leaves.iter().map(|leaf| sha256(&[&[0], leaf.as_bytes()])).collect();
    while row.len() > 1 {
        row = row.chunks(2).map(above).collect();
    }
    PyBytes::new(py, &row.pop().unwrap_or_else(|| sha256(&[])))
}

/// An unpaired last node rises as it is.
fn above(pair: &[Hash]) -> Hash {
    match pair {
        [left, right] => sha256(&[&[1], left, right]),
        _ => pair[0],
    }
}
