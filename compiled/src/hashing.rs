//! SHA-256 under a prefix (`ledger/crypto.py`), and the root of RFC 6962 (`ledger/merkle.py`).

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use sha2::{Digest, Sha256};

pub type Hash = [u8; 32];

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
