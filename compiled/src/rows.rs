//! The native versions of the loops in `storage/` that run for each key, event or trie node of a block.

use std::collections::HashMap;

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList};

use crate::hashing::{KEY_PREFIX, order, sha256};
use crate::regular;

const VALUE_PREFIX: &[u8] = b"\x17consilium/state-value/1\x00";
const STATE_ROW: u8 = b's';

type Bytes<'py> = Bound<'py, PyBytes>;
type Values<'py> = Vec<Option<Bytes<'py>>>;
type Pairs<'py> = Vec<(Bytes<'py>, Option<Bytes<'py>>)>;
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

/// The native version of `_subject_index` in `storage/events.py`.
#[pyfunction]
#[pyo3(signature = (events, /))]
pub fn subject_index<'py>(py: Python<'py>, events: Vec<Bound<'py, PyAny>>) -> PyResult<Vec<(Bytes<'py>, Bytes<'py>)>> {
    let mut positions: HashMap<Box<[u8]>, usize> = HashMap::new();
    let mut rows: Vec<(Bytes<'py>, Vec<u8>)> = Vec::new();
    let mut last: (Option<Bound<'py, PyAny>>, Vec<usize>) = (None, Vec::new());
    for (index, event) in (0u32..).zip(events) {
        let subjects = event.getattr(intern!(py, "subjects"))?;
        // The events of one operation often share their list of subjects.
        if !last.0.as_ref().is_some_and(|list| list.is(&subjects)) {
            regular(subjects.is_exact_instance_of::<PyList>())?;
            last.1.clear();
            for subject in subjects.cast::<PyList>()? {
                regular(subject.is_exact_instance_of::<PyBytes>())?;
                let subject = subject.cast_into::<PyBytes>()?;
                let at = positions.get(subject.as_bytes()).copied().unwrap_or_else(|| {
                    positions.insert(subject.as_bytes().into(), rows.len());
                    rows.push((subject, Vec::new()));
                    rows.len() - 1
                });
                if !last.1.contains(&at) {
                    last.1.push(at);
                }
            }
            last.0 = Some(subjects);
        }
        for at in &last.1 {
            rows[*at].1.extend(index.to_be_bytes());
        }
    }
    Ok(rows.into_iter().map(|(subject, row)| (subject, PyBytes::new(py, &row))).collect())
}

/// The native version of `_replace_nodes` in `storage/node_cache.py`.
#[pyfunction]
#[pyo3(signature = (held, nodes, /))]
pub fn replace_nodes(held: &Bound<'_, PyDict>, nodes: &Bound<'_, PyDict>) -> PyResult<isize> {
    let mut grown = 0;
    for (place, node) in nodes {
        let old = held.get_item(&place)?;
        if let Some(old) = &old {
            grown -= old.len()? as isize;
        }
        if !node.is_none() {
            grown += node.len()? as isize;
            held.set_item(place, node)?;
        } else if old.is_some() {
            held.del_item(place)?;
        }
    }
    Ok(grown)
}
