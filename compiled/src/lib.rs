//! The loops of a block that are mostly hashing, as machine code. Each is the twin of a function in Python, which says
//! what is right: `ledger/compiled.py` names them, and its tests hold both to the same bytes.
//!
//! Nothing here judges. What is not as a healthy node has it raises `Irregular`, and the twin in Python says why.

use pyo3::prelude::*;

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
    const INTERFACE: u32 = 1;

    #[pymodule_export]
    use crate::{
        Irregular,
        hashing::{digest, digests, merkle_root},
        trie::apply_sorted,
    };
}
