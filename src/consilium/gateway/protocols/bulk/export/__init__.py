"""FHIR Bulk Data export of a patient list (`Group/[id]/$export`).

`copies` decides what may be exported and retained, `selection` and `changes` apply the request's parameters, and
`reader` combines them. `tables` implements the file formats, `writing` manages an export's files, and `jobs` runs and
expires exports.
"""
