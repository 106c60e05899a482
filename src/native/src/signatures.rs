//! An Ed25519 verifier that can only accept. The caller asks libsodium about every signature that is not accepted here
//! (`ledger/crypto.py`, ADR 128).
//!
//! A signature `(R, S)` of the key `A` is accepted only if all of these conditions hold:
//!
//! - `S` is below the group order;
//! - `A` is the canonical encoding of a curve point;
//! - neither `A` nor `R` has small order;
//! - `R` is the canonical encoding of `S·B − h·A`, where `h` is SHA-512(R, A, message) modulo the group order.
//!
//! libsodium accepts every such signature. All inputs are public, so the running time may depend on them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use curve25519_dalek::constants::{ED25519_BASEPOINT_POINT, EIGHT_TORSION};
use curve25519_dalek::edwards::{CompressedEdwardsY, EdwardsPoint};
use curve25519_dalek::scalar::Scalar;
use curve25519_dalek::traits::Identity;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use sha2::{Digest, Sha512};

type Key = [u8; 32];

/// The size of a key, a digest and a signature.
const CLAIM_BYTES: usize = 128;
/// The number of signatures that share one field inversion. It also bounds the working memory of a call.
const CHUNK_CLAIMS: usize = 256;
/// A table has one row for each byte of a scalar. A row has the multiples 1 to 128, because digits are signed.
const ROWS: usize = 32;
const ROW_POINTS: usize = 128;

struct Claim<'a> {
    key: &'a Key,
    message: &'a [u8],
    r: &'a [u8; 32],
    s: &'a [u8; 32],
}

impl<'a> Claim<'a> {
    /// Returns None if the key or the signature has the wrong length.
    fn new(key: &'a [u8], message: &'a [u8], signature: &'a [u8]) -> Option<Self> {
        let (r, s) = signature.split_first_chunk()?;
        Some(Claim { key: key.try_into().ok()?, message, r, s: s.try_into().ok()? })
    }

    fn challenge(&self) -> Scalar {
        let hash = Sha512::new().chain_update(self.r).chain_update(self.key).chain_update(self.message);
        Scalar::from_bytes_mod_order_wide(&hash.finalize().into())
    }
}

/// The points `digit · 256^row · P` (640 KiB). With them, a multiplication of `P` takes at most 32 additions.
struct Table(Vec<EdwardsPoint>);

impl Table {
    fn new(mut point: EdwardsPoint) -> Self {
        let mut points = Vec::with_capacity(ROWS * ROW_POINTS);
        for _ in 0..ROWS {
            let mut multiple = EdwardsPoint::identity();
            for _ in 0..ROW_POINTS {
                multiple += point;
                points.push(multiple);
            }
            point = multiple + multiple;
        }
        Table(points)
    }

    /// Appends the terms of `scalar · P`, each with a flag that says whether to subtract it. Copying all terms before
    /// the first addition lets their cache misses overlap.
    fn append_terms(&self, scalar: &Scalar, terms: &mut Vec<(EdwardsPoint, bool)>) {
        // A scalar is below 2^253, so its last byte produces no carry.
        let mut carry = false;
        for (row, &byte) in self.0.as_chunks::<ROW_POINTS>().0.iter().zip(scalar.as_bytes()) {
            let digit = usize::from(byte) + usize::from(carry);
            carry = digit > ROW_POINTS;
            let magnitude = if carry { 2 * ROW_POINTS - digit } else { digit };
            if magnitude != 0 {
                terms.push((row[magnitude - 1], carry));
            }
        }
    }
}

/// The tables of one key's negation and of the base point. All keys share the latter.
struct Tables {
    negated_key: Table,
    base: Arc<Table>,
}

/// The tables of frequent keys, and the number of accepted signatures of each key in the current period.
#[derive(Default)]
struct Cache {
    tables: HashMap<Key, Arc<Tables>>,
    counts: HashMap<Key, u32>,
    accepted: u32,
}

/// A verifier with a bounded cache of tables. Threads can share it.
///
/// A period lasts for `period` accepted signatures. A key gets a table at its `threshold`-th signature in a period, if
/// there are fewer than `tables_max` tables. It loses the table at the end of a period in which it had fewer signatures.
/// Nothing else evicts a table, so no input can make the verifier add more than `tables_max` tables in a period.
#[pyclass(frozen, module = "consilium.ledger._native")]
pub struct Verifier {
    tables_max: usize,
    threshold: u32,
    period: u32,
    small_order: [CompressedEdwardsY; 8],
    /// A thread locks this only while it holds the GIL, so a forked process never inherits a held lock.
    cache: Mutex<Cache>,
}

#[pymethods]
impl Verifier {
    #[new]
    fn new(tables_max: usize, threshold: u32, period: u32) -> Self {
        let small_order = EdwardsPoint::compress_batch(&EIGHT_TORSION);
        Verifier { tables_max, threshold, period, small_order, cache: Mutex::default() }
    }

    /// Returns true if the signature is certainly valid, and false if libsodium must decide.
    #[pyo3(signature = (key, message, signature, /))]
    fn accepts(&self, py: Python<'_>, key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        Claim::new(key, message, signature).is_some_and(|claim| self.verify(py, &[claim]) == [1])
    }

    /// Returns one byte for each claim of 128 bytes: 1 if it is certainly valid, and 0 if libsodium must decide.
    #[pyo3(signature = (claims, /))]
    fn accepts_claims<'py>(&self, py: Python<'py>, claims: &[u8]) -> PyResult<Bound<'py, PyBytes>> {
        let claims: Vec<Claim> = claims
            .chunks(CLAIM_BYTES)
            .map(|claim| Claim::new(claim.get(..32)?, claim.get(32..64)?, claim.get(64..)?))
            .collect::<Option<_>>()
            .ok_or_else(|| PyValueError::new_err("the input must be a multiple of 128 bytes"))?;
        Ok(PyBytes::new(py, &self.verify(py, &claims)))
    }

    /// Returns the keys that have a table.
    fn keys_with_tables<'py>(&self, py: Python<'py>) -> Vec<Bound<'py, PyBytes>> {
        let keys: Vec<Key> = self.cache(py).tables.keys().copied().collect();
        keys.iter().map(|key| PyBytes::new(py, key)).collect()
    }

    /// Returns the number of keys that have a counter.
    fn counted_keys(&self, py: Python<'_>) -> usize {
        self.cache(py).counts.len()
    }
}

impl Verifier {
    fn cache(&self, _gil: Python<'_>) -> MutexGuard<'_, Cache> {
        // A panic cannot leave a wrong table behind, because only complete tables are inserted.
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn verify(&self, py: Python<'_>, claims: &[Claim]) -> Vec<u8> {
        let tables: Vec<_> = {
            let cache = self.cache(py);
            claims.iter().map(|claim| cache.tables.get(claim.key).cloned()).collect()
        };
        let compute = || -> Vec<u8> {
            let chunks = claims.chunks(CHUNK_CLAIMS).zip(tables.chunks(CHUNK_CLAIMS));
            chunks.flat_map(|(claims, tables)| self.verify_chunk(claims, tables)).collect()
        };
        // One verification with a table takes less time than handing the GIL to another thread and back.
        let results = if matches!(tables[..], [Some(_)]) { compute() } else { py.detach(compute) };
        let accepted = claims.iter().zip(&results).filter(|(_, result)| **result == 1);
        let frequent = self.count(py, accepted.map(|(claim, _)| claim.key));
        for key in frequent {
            self.add_table(py, key);
        }
        results
    }

    fn verify_chunk(&self, claims: &[Claim], tables: &[Option<Arc<Tables>>]) -> Vec<u8> {
        let mut terms = Vec::with_capacity(2 * ROWS);
        let (mut indices, mut points) = (Vec::with_capacity(claims.len()), Vec::with_capacity(claims.len()));
        for (index, (claim, tables)) in claims.iter().zip(tables).enumerate() {
            if let Some(point) = self.expected_r(claim, tables.as_deref(), &mut terms) {
                indices.push(index);
                points.push(point);
            }
        }
        let mut results = vec![0; claims.len()];
        for (index, expected) in indices.into_iter().zip(EdwardsPoint::compress_batch_alloc(&points)) {
            results[index] = u8::from(expected.as_bytes() == claims[index].r);
        }
        results
    }

    /// Computes `S·B − h·A`. Returns None if the claim fails one of the other conditions.
    fn expected_r(
        &self,
        claim: &Claim,
        tables: Option<&Tables>,
        terms: &mut Vec<(EdwardsPoint, bool)>,
    ) -> Option<EdwardsPoint> {
        // Comparing bytes suffices: a key must decode canonically, and R must equal a canonical encoding.
        if self.small_order.iter().any(|point| point.as_bytes() == claim.key || point.as_bytes() == claim.r) {
            return None;
        }
        let s = Scalar::from_canonical_bytes(*claim.s).into_option()?;
        // Negate the point and never the scalar: (L − h)·A differs from −h·A if the key has mixed order.
        let Some(tables) = tables else {
            let key = negated(claim.key)?;
            return Some(EdwardsPoint::vartime_double_scalar_mul_basepoint(&claim.challenge(), &key, &s));
        };
        terms.clear();
        tables.negated_key.append_terms(&claim.challenge(), terms);
        tables.base.append_terms(&s, terms);
        let add = |sum, (point, subtract): &(EdwardsPoint, bool)| if *subtract { sum - point } else { sum + point };
        Some(terms.iter().fold(EdwardsPoint::identity(), add))
    }

    /// Counts accepted signatures, ends the period if it is over, and returns the keys that reached the threshold.
    fn count<'a>(&self, py: Python<'_>, keys: impl Iterator<Item = &'a Key>) -> Vec<Key> {
        let Cache { tables, counts, accepted } = &mut *self.cache(py);
        let mut frequent = Vec::new();
        for key in keys {
            if *accepted >= self.period {
                tables.retain(|key, _| counts.get(key).is_some_and(|count| *count >= self.threshold));
                counts.clear();
                *accepted = 0;
            }
            *accepted += 1;
            let count = counts.entry(*key).or_default();
            *count += 1;
            if *count == self.threshold {
                frequent.push(*key);
            }
        }
        frequent
    }

    /// Builds the key's table without the GIL, unless the key has one or the cache is full.
    fn add_table(&self, py: Python<'_>, key: Key) {
        let is_needed = |cache: &Cache| cache.tables.len() < self.tables_max && !cache.tables.contains_key(&key);
        let base = {
            let cache = self.cache(py);
            if !is_needed(&cache) {
                return;
            }
            cache.tables.values().next().map(|tables| Arc::clone(&tables.base))
        };
        let built = py.detach(|| {
            let base = base.unwrap_or_else(|| Arc::new(Table::new(ED25519_BASEPOINT_POINT)));
            Some(Tables { negated_key: Table::new(negated(&key)?), base })
        });
        let mut cache = self.cache(py);
        // Another thread may have filled the cache in the meantime.
        if let Some(tables) = built.filter(|_| is_needed(&cache)) {
            cache.tables.insert(key, Arc::new(tables));
        }
    }
}

/// Returns `−A`, or None if the key is not the canonical encoding of a curve point.
fn negated(key: &Key) -> Option<EdwardsPoint> {
    CompressedEdwardsY(*key).decompress_rfc8032().map(|point| -point)
}
