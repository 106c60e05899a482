//! The native version of `KeyFilter` in `storage/key_filter.py`, which documents each method.
//!
//! One thread writes, and any thread may read. The writer must not run Python code while it holds its mutable borrow.

use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::hashing::{Hash, KEY_PREFIX, hash_in, sha256};

const WORD_BYTES: usize = 8;

type Bytes<'py> = Bound<'py, PyBytes>;

#[pyclass(module = "consilium.ledger._native")]
pub struct KeyFilter {
    table: Vec<u64>,
    words_max: usize,
    count: usize,
    #[pyo3(get, set)]
    upto: Py<PyBytes>,
}

#[pymethods]
impl KeyFilter {
    #[new]
    fn new(py: Python<'_>, bytes_min: usize, bytes_max: usize) -> Self {
        let (table, upto) = (vec![0; bytes_min / WORD_BYTES], PyBytes::new(py, b"").unbind());
        Self { table, words_max: bytes_max / WORD_BYTES, count: 0, upto }
    }

    #[pyo3(signature = (key, /))]
    fn locate<'py>(&self, py: Python<'py>, key: &[u8]) -> Option<Bytes<'py>> {
        let path = sha256(&[KEY_PREFIX, key]);
        self.may_contain(py, &path).then(|| PyBytes::new(py, &path))
    }

    fn lacks(&self, py: Python<'_>, path: &Bytes<'_>) -> PyResult<bool> {
        Ok(!self.may_contain(py, &hash_in(path)?))
    }

    fn may_have(&self, py: Python<'_>, paths: Vec<Bytes<'_>>) -> PyResult<Vec<usize>> {
        let paths: Vec<Hash> = paths.iter().map(hash_in).collect::<PyResult<_>>()?;
        Ok((0..paths.len()).filter(|at| self.may_contain(py, &paths[*at])).collect())
    }

    fn note(this: &Bound<'_, Self>, paths: Vec<Bytes<'_>>) -> PyResult<()> {
        // With `&mut self`, the borrow would begin before `paths` is converted, which can run a garbage collection.
        let mut filter = this.try_borrow_mut()?;
        let count = filter.count + paths.len();
        filter.count = count;
        filter.make_room(count);
        for path in &paths {
            let (word, bits) = filter.bits(&hash_in(path)?);
            filter.table[word] |= bits;
        }
        Ok(())
    }

    fn make_room(&mut self, keys: usize) {
        while self.table.len() < keys.min(self.words_max) {
            self.table.extend_from_within(..);
        }
    }
}

impl KeyFilter {
    fn may_contain(&self, py: Python<'_>, path: &Hash) -> bool {
        let (word, bits) = self.bits(path);
        self.table[word] & bits == bits || path[..] >= *self.upto.as_bytes(py)
    }

    /// Return the index of a hash's word, and its four bits in that word.
    fn bits(&self, path: &Hash) -> (usize, u64) {
        let two_bits = |byte: u8| 1u64 << (byte & 15) | 1u64 << (16 + (byte >> 4));
        let number = u32::from_be_bytes([path[28], path[29], path[30], path[31]]) as usize;
        (number & (self.table.len() - 1), two_bits(path[26]) | two_bits(path[27]) << 32)
    }
}
