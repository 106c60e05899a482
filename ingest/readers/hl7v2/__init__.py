"""HL7 v2 messages (ADT, ORU, MDM, VXU and others) as a form of health records.

    framing.py  the file in messages  ->  fields.py  a message's fields  ->  admissions, results, documents  ->  FHIR

The library `hl7` takes messages apart. Each message stays whole beside what was made of it.
"""
