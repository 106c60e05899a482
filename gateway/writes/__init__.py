"""Records that come in by themselves: over FHIR, as HL7 v2 messages, or from a server that is followed."""
