"""The IHE profiles for a regional exchange: PIXm, PDQm and MHD, and the Patient searches on which they rest.

Each transaction is an ordinary search, read or write. This package adds only what its profile requires beyond FHIR.

An exchange needs the scope `Patient.s` to search for patients, and `Patient.u` to send them. It submits documents
with `List.c`, `DocumentReference.c` and `Binary.c`, and retrieves them with `List.s`, `DocumentReference.s` and
`Binary.r`. A submission replaces one of the institution's documents if its `relatesTo` has the code `replaces`.
"""
