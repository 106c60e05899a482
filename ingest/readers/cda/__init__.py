"""The reader of HL7 CDA documents, mainly C-CDA.

`scan` checks the size, safety and confidentiality of a document before `conversion` passes it to `ccda-to-fhir`.
"""
