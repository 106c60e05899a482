"""Read FHIR Consents, and apply the denials that an institution's own systems send."""
