"""A list's charts as files, for a warehouse: `Group/[id]/$export` of FHIR Bulk Data.

`copies` says what may be kept elsewhere and until when, `tables` writes files in one format, `writing` puts the charts
into them, and `jobs` runs exports and takes their files away.
"""
