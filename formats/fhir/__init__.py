"""FHIR R4 as data: its types, and how its JSON and its XML are read and written.

For all who speak FHIR: the gateway, which makes records of it, and applications, which may not import each other.
"""
