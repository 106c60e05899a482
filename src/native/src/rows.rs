//! The native versions of the loops in `storage/` that run for each key or event of a block.

use std::collections::HashMap;

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyInt, PyList, PyString};

use crate::hashing::{KEY_PREFIX, order, sha256};
use crate::{Irregular, msgpack, regular};

const VALUE_PREFIX: &[u8] = b"\x17consilium/state-value/1\x00";
const STATE_ROW: u8 = b's';
const EVENT_FIELDS: usize = 6;

type Bytes<'py> = Bound<'py, PyBytes>;
type Values<'py> = Vec<Option<Bytes<'py>>>;
type Pairs<'py> = Vec<(Bytes<'py>, Option<Bytes<'py>>)>;
type EventRows<'py> = (Vec<Bytes<'py>>, Vec<(Bytes<'py>, Bytes<'py>)>);
type Sorted<'py> = (Vec<Bytes<'py>>, Vec<Bytes<'py>>, Values<'py>, Values<'py>, Pairs<'py>);

/// The native version of `sort_changes` in `storage/changes.py`.
#[pyfunction]
#[pyo3(signature = (changes, /))]
pub fn sort_changes<'py>(py: Python<'py>, changes: Pairs<'py>) -> PyResult<Sorted<'py>> {
    let hashed = changes.into_iter().map(|(key, value)| (sha256(&[KEY_PREFIX, key.as_bytes()]), key, value));
    let mut sorted: Vec<_> = hashed.collect();
    sorted.sort_unstable_by(|one, other| order(&one.0, &other.0));
    regular(sorted.windows(2).all(|pair| pair[0].0 != pair[1].0))?;
    let (mut paths, mut keys, mut values, mut hashes, mut writes): Sorted<'py> = Default::default();
    let (mut name, mut row) = ([STATE_ROW; 33], Vec::new());
    for (path, key, value) in sorted {
        regular(value.is_none() || key.as_bytes().len() <= usize::from(u8::MAX))?;
        name[1..].copy_from_slice(&path);
        let stored = value.as_ref().map(|value| {
            row.clear();
            row.push(key.as_bytes().len() as u8);
            row.extend_from_slice(key.as_bytes());
            row.extend_from_slice(value.as_bytes());
            PyBytes::new(py, &row)
        });
        writes.push((PyBytes::new(py, &name), stored));
        hashes.push(value.as_ref().map(|value| PyBytes::new(py, &sha256(&[VALUE_PREFIX, value.as_bytes()]))));
        paths.push(PyBytes::new(py, &path));
        keys.push(key);
        values.push(value);
    }
    Ok((paths, keys, values, hashes, writes))
}

/// The native version of `_event_rows` in `storage/events.py`.
#[pyfunction]
#[pyo3(signature = (events, per_row, /))]
pub fn event_rows<'py>(py: Python<'py>, events: Vec<Bound<'py, PyAny>>, per_row: usize) -> PyResult<EventRows<'py>> {
    let (mut rows, mut index) = (Vec::new(), SubjectIndex::default());
    let (mut row, mut encoded) = (Vec::new(), Vec::new());
    for chunk in events.chunks(per_row) {
        row.clear();
        msgpack::array_header(&mut row, chunk.len());
        for event in chunk {
            encoded.clear();
            // Python encodes a field of any unexpected type.
            encode_event(event, &mut encoded, &mut index).map_err(|_| Irregular::new_err(()))?;
            msgpack::bin(&mut row, &encoded);
        }
        rows.push(PyBytes::new(py, &row));
    }
    Ok((rows, index.rows.into_iter().map(|(subject, row)| (subject, PyBytes::new(py, &row))).collect()))
}

/// Encode an `Event` of `ledger/execution.py`, and add it to the index.
fn encode_event<'py>(event: &Bound<'py, PyAny>, out: &mut Vec<u8>, index: &mut SubjectIndex<'py>) -> PyResult<()> {
    let py = event.py();
    msgpack::array_header(out, EVENT_FIELDS);
    msgpack::str(out, event.getattr(intern!(py, "kind"))?.cast_exact::<PyString>()?.to_str()?);
    index.add(event.getattr(intern!(py, "subjects"))?.cast_into_exact()?)?;
    out.extend_from_slice(&index.encoded);
    msgpack::bin(out, event.getattr(intern!(py, "transaction"))?.cast_exact::<PyBytes>()?.as_bytes());
    msgpack::uint(out, event.getattr(intern!(py, "operation"))?.cast_exact::<PyInt>()?.extract()?);
    msgpack::uint(out, event.getattr(intern!(py, "time_ms"))?.cast_exact::<PyInt>()?.extract()?);
    msgpack::bin(out, event.getattr(intern!(py, "data"))?.cast_exact::<PyBytes>()?.as_bytes());
    Ok(())
}

/// Each subject's event indexes, in the order in which the subjects first appear.
#[derive(Default)]
struct SubjectIndex<'py> {
    rows: Vec<(Bytes<'py>, Vec<u8>)>,
    positions: HashMap<Box<[u8]>, usize>,
    events: u32,
    /// The last event's subjects. The events of one operation often share this list.
    last: Option<Bound<'py, PyList>>,
    /// Their encoding, and their positions in `rows`.
    encoded: Vec<u8>,
    last_positions: Vec<usize>,
}

impl<'py> SubjectIndex<'py> {
    /// Add the next event.
    fn add(&mut self, subjects: Bound<'py, PyList>) -> PyResult<()> {
        if !self.last.as_ref().is_some_and(|last| last.is(&subjects)) {
            self.last_positions.clear();
            self.encoded.clear();
            msgpack::array_header(&mut self.encoded, subjects.len());
            for subject in &subjects {
                let subject = subject.cast_into_exact::<PyBytes>()?;
                msgpack::bin(&mut self.encoded, subject.as_bytes());
                let at = self.positions.get(subject.as_bytes()).copied().unwrap_or_else(|| {
                    self.positions.insert(subject.as_bytes().into(), self.rows.len());
                    self.rows.push((subject, Vec::new()));
                    self.rows.len() - 1
                });
                if !self.last_positions.contains(&at) {
                    self.last_positions.push(at);
                }
            }
            self.last = Some(subjects);
        }
        for at in &self.last_positions {
            self.rows[*at].1.extend(self.events.to_be_bytes());
        }
        self.events += 1;
        Ok(())
    }
}
