"""The interfaces to other systems: FHIR with SMART and IHE, HL7 v2, DICOMweb, CDS Hooks and plugins."""
