//! The loops of a block that are mostly hashing, and the curve arithmetic of sealed records, as machine code. Each is
//! the twin of a function in Python, which says what is right: `ledger/compiled.py` names them, and tests hold both to
//! the same bytes.
//!
//! Nothing here refuses. What is not regular raises `Irregular` or gives None, and the twin in Python says why.

use pyo3::prelude::*;

mod curve;
mod hashing;
mod trie;

pyo3::create_exception!(
    consilium_compiled,
    Irregular,
    pyo3::exceptions::PyException,
    "This input is for the twin in Python."
);

#[pymodule]
mod consilium_compiled {
    /// Grows with every change of what these functions take or give: `ledger.compiled.INTERFACE`.
    #[pymodule_export]
    const INTERFACE: u32 = 3;

    #[pymodule_export]
    use crate::{
        Irregular,
        curve::{Point, point, times_base, weighted_sum},
        hashing::{digest, digests, merkle_root},
        trie::apply_sorted,
    };
}
