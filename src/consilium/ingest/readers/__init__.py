"""Readers that turn a hospital's files into one FHIR R4 chart for each patient.

`content` unpacks and decodes a file, a reader splits it into resources, `resource_checks` validates them, and `charts`
groups them by patient. To support another format, implement the interface in `reader` and list it in `registry`.
"""
