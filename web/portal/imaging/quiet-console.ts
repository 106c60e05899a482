// Keeps the DICOM parser out of the browser's console. It reports ordinary files as errors, and can quote their values.
// The parser binds these functions when it loads, so the worker imports this module first.

Object.assign(console, { error() {}, warn() {}, log() {} });
