"""The IHE profiles for a regional exchange: PIXm, PDQm and MHD, and the Patient searches on which they rest.

Each transaction is an ordinary search, read or write. This package adds only what its profile requires beyond FHIR.
"""
