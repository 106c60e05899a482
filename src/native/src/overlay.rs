//! The native version of `Overlay` in `ledger/state.py`, which documents each method.
//!
//! No method holds a borrow while it calls Python, because a memoised function reads from the overlay.
//! Contracts may pass arguments by name, so each method has the same parameters as in Python.

use std::collections::HashMap;

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyTuple};

const KEY_BYTES_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 64 * 1024;

type Bytes<'py> = Bound<'py, PyBytes>;
type Value = Option<Py<PyBytes>>;

/// A key that was read or written.
struct Entry {
    key: Py<PyBytes>,
    base: Value,
    value: Value,
    has_undo: bool,
    /// The memoised calls that read this key.
    readers: Vec<Py<PyTuple>>,
}

#[pyclass(module = "consilium.ledger._native")]
pub struct Overlay {
    read_base: Py<PyAny>,
    require_fits: Py<PyAny>,
    positions: HashMap<Box<[u8]>, usize>,
    entries: Vec<Entry>,
    /// The position and previous value of each entry that was written since the last `keep`.
    undo: Vec<(usize, Value)>,
    answers: Py<PyDict>,
}

#[pymethods]
impl Overlay {
    /// `require_fits(key, value)` raises the error for an entry that exceeds the limits.
    #[new]
    #[pyo3(signature = (base, require_fits, /))]
    fn new(base: &Bound<'_, PyAny>, require_fits: Py<PyAny>) -> PyResult<Self> {
        Ok(Self {
            read_base: base.getattr("get")?.unbind(),
            require_fits,
            positions: HashMap::new(),
            entries: Vec::new(),
            undo: Vec::new(),
            answers: PyDict::new(base.py()).unbind(),
        })
    }

    fn get(this: &Bound<'_, Self>, key: &Bytes<'_>) -> PyResult<Value> {
        let at = Self::position(this, key)?;
        Ok(copy(this.py(), &this.try_borrow()?.entries[at].value))
    }

    #[pyo3(signature = (question, *arguments))]
    fn recall<'py>(
        this: &Bound<'py, Self>,
        question: &Bound<'py, PyAny>,
        arguments: &Bound<'py, PyTuple>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = this.py();
        let call = &(question, arguments).into_pyobject(py)?;
        let answers = this.try_borrow()?.answers.bind(py).clone();
        if let Some(answer) = answers.get_item(call)? {
            return Ok(answer);
        }
        let reader = TrackingReader { overlay: this.clone().unbind(), call: call.clone().unbind() };
        let arguments: Vec<_> = [Bound::new(py, reader)?.into_any()].into_iter().chain(arguments).collect();
        let answer = question.call1(PyTuple::new(py, arguments)?)?;
        answers.set_item(call, &answer)?;
        Ok(answer)
    }

    fn put(this: &Bound<'_, Self>, key: &Bytes<'_>, value: Bytes<'_>) -> PyResult<()> {
        if !(1..=KEY_BYTES_MAX).contains(&key.as_bytes().len()) || value.as_bytes().len() > VALUE_BYTES_MAX {
            let require_fits = this.try_borrow()?.require_fits.bind(this.py()).clone();
            require_fits.call1((key, &value))?;
        }
        Self::write(this, key, Some(value.unbind()))
    }

    fn delete(this: &Bound<'_, Self>, key: &Bytes<'_>) -> PyResult<()> {
        Self::write(this, key, None)
    }

    fn keep(&mut self) {
        for (at, _) in self.undo.drain(..) {
            self.entries[at].has_undo = false;
        }
    }

    #[pyo3(name = "drop")]
    fn roll_back(&mut self, py: Python<'_>) -> PyResult<()> {
        for (at, old) in std::mem::take(&mut self.undo) {
            self.entries[at].value = old;
            self.entries[at].has_undo = false;
            self.invalidate(py, at)?;
        }
        Ok(())
    }

    fn growth(&self, py: Python<'_>) -> isize {
        let grown = |(at, old): &(usize, Value)| {
            let entry = &self.entries[*at];
            let size = |value| bytes(py, value).map_or(0, |value| entry.key.as_bytes(py).len() + value.len());
            size(&entry.value) as isize - size(old) as isize
        };
        self.undo.iter().map(grown).sum()
    }

    fn changes(&self, py: Python<'_>) -> Vec<(Py<PyBytes>, Value)> {
        let changed = self.entries.iter().filter(|entry| bytes(py, &entry.value) != bytes(py, &entry.base));
        let mut sorted: Vec<_> = changed.map(|entry| (entry.key.as_bytes(py), entry)).collect();
        sorted.sort_unstable_by_key(|(key, _)| *key);
        sorted.iter().map(|(_, entry)| (entry.key.clone_ref(py), copy(py, &entry.value))).collect()
    }
}

impl Overlay {
    /// Return the position of a key's entry. The first use of a key reads it from the base.
    fn position(this: &Bound<'_, Self>, key: &Bytes<'_>) -> PyResult<usize> {
        let py = this.py();
        let overlay = this.try_borrow()?;
        if let Some(at) = overlay.positions.get(key.as_bytes()) {
            return Ok(*at);
        }
        let read_base = overlay.read_base.bind(py).clone();
        drop(overlay);
        let base: Value = read_base.call1((key,))?.extract()?;
        let mut overlay = this.try_borrow_mut()?;
        let (at, value) = (overlay.entries.len(), copy(py, &base));
        overlay.positions.insert(key.as_bytes().into(), at);
        overlay.entries.push(Entry { key: key.clone().unbind(), base, value, has_undo: false, readers: Vec::new() });
        Ok(at)
    }

    fn write(this: &Bound<'_, Self>, key: &Bytes<'_>, value: Value) -> PyResult<()> {
        let at = Self::position(this, key)?;
        let mut overlay = this.try_borrow_mut()?;
        let old = std::mem::replace(&mut overlay.entries[at].value, value);
        if !std::mem::replace(&mut overlay.entries[at].has_undo, true) {
            overlay.undo.push((at, old));
        }
        overlay.invalidate(this.py(), at)
    }

    /// Discard the memoised results that depend on an entry.
    fn invalidate(&mut self, py: Python<'_>, at: usize) -> PyResult<()> {
        let answers = self.answers.bind(py);
        for call in std::mem::take(&mut self.entries[at].readers) {
            if answers.contains(&call)? {
                answers.del_item(&call)?;
            }
        }
        Ok(())
    }
}

/// A reader that records which keys a memoised call reads.
#[pyclass(frozen, module = "consilium.ledger._native")]
struct TrackingReader {
    overlay: Py<Overlay>,
    call: Py<PyTuple>,
}

#[pymethods]
impl TrackingReader {
    fn get(&self, py: Python<'_>, key: &Bytes<'_>) -> PyResult<Value> {
        let overlay = self.overlay.bind(py);
        let at = Overlay::position(overlay, key)?;
        let entry = &mut overlay.try_borrow_mut()?.entries[at];
        entry.readers.push(self.call.clone_ref(py));
        Ok(copy(py, &entry.value))
    }
}

fn copy(py: Python<'_>, value: &Value) -> Value {
    value.as_ref().map(|value| value.clone_ref(py))
}

fn bytes<'a>(py: Python<'_>, value: &'a Value) -> Option<&'a [u8]> {
    value.as_ref().map(|value| value.as_bytes(py))
}
