"""The reader for HL7 v2 messages (ADT, ORU, MDM, VXU and others).

`framing` splits a file into messages, `fields` parses them with the `hl7` library, and `messages` converts them to
FHIR. Each original message is stored with its converted resources.
"""
