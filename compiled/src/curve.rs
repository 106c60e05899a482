//! Points of Ed25519's prime-order group (`client/crypto/group.py`). All arithmetic is curve25519-dalek's.
//!
//! libsodium tests a point at every multiplication, which doubles its cost. A `Point` is tested once, when it is made.
//! Every function lets go of the interpreter, and gives None for what is not regular: libsodium then refuses it.

use std::collections::HashMap;

use curve25519_dalek::edwards::{CompressedEdwardsY, EdwardsPoint};
use curve25519_dalek::scalar::Scalar;
use curve25519_dalek::traits::VartimeMultiscalarMul;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyBytes;

/// An element of the group other than its identity.
#[pyclass(frozen, module = "consilium_compiled")]
pub struct Point(EdwardsPoint);

/// The point, where the bytes are its canonical encoding.
#[pyfunction]
#[pyo3(signature = (encoding, /))]
pub fn point(py: Python<'_>, encoding: &[u8]) -> Option<Point> {
    py.detach(|| point_of(encoding)).map(Point)
}

/// Challenge, response, power and base, as encoded.
type Terms = (PyBackedBytes, PyBackedBytes, PyBackedBytes, Option<PyBackedBytes>);

/// `Point::commitment` for each, letting go of the interpreter once for all. A point that recurs is tested once.
#[pyfunction]
#[pyo3(signature = (terms, /))]
pub fn commitments<'py>(py: Python<'py>, terms: Vec<Terms>) -> Vec<Option<Bound<'py, PyBytes>>> {
    let found: Vec<Option<CompressedEdwardsY>> = py.detach(|| {
        let mut tested = HashMap::new();
        let mut test = |encoding| *tested.entry(encoding).or_insert_with(|| point_of(encoding));
        terms
            .iter()
            .map(|(challenge, response, power, base)| {
                let base = match base {
                    Some(base) => Some(test(base.as_ref())?),
                    None => None,
                };
                Some(commitment(scalar_of(challenge)?, scalar_of(response)?, test(power.as_ref())?, base).compress())
            })
            .collect()
    });
    found.iter().map(|one| one.map(|point| PyBytes::new(py, point.as_bytes()))).collect()
}

#[pymethods]
impl Point {
    /// `scalar · self`, in constant time.
    #[pyo3(signature = (scalar, /))]
    fn times<'py>(&self, py: Python<'py>, scalar: &[u8]) -> Option<Bound<'py, PyBytes>> {
        let scalar = scalar_of(scalar)?;
        Some(encoded(py, || self.0 * scalar))
    }

    /// `response · base − challenge · self`, with G where there is no base. The time depends on the two scalars, which
    /// are those of a proof and public, and not on the points.
    #[pyo3(signature = (challenge, response, base, /))]
    fn commitment<'py>(
        &self,
        py: Python<'py>,
        challenge: &[u8],
        response: &[u8],
        base: Option<&Point>,
    ) -> Option<Bound<'py, PyBytes>> {
        let (challenge, response) = (scalar_of(challenge)?, scalar_of(response)?);
        Some(encoded(py, || commitment(challenge, response, self.0, base.map(|base| base.0))))
    }
}

fn commitment(challenge: Scalar, response: Scalar, power: EdwardsPoint, base: Option<EdwardsPoint>) -> EdwardsPoint {
    match base {
        None => EdwardsPoint::vartime_double_scalar_mul_basepoint(&-challenge, &power, &response),
        Some(base) => EdwardsPoint::vartime_multiscalar_mul([-challenge, response], [power, base]),
    }
}

fn point_of(encoding: &[u8]) -> Option<EdwardsPoint> {
    CompressedEdwardsY::from_slice(encoding).ok()?.decompress_nist_full()
}

/// A canonical scalar other than zero.
fn scalar_of(bytes: &[u8]) -> Option<Scalar> {
    Scalar::from_canonical_bytes(bytes.try_into().ok()?).into_option().filter(|scalar| *scalar != Scalar::ZERO)
}

fn encoded<'py>(py: Python<'py>, compute: impl FnOnce() -> EdwardsPoint + Send) -> Bound<'py, PyBytes> {
    PyBytes::new(py, py.detach(|| compute().compress()).as_bytes())
}
