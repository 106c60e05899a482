"""Clinical trials with versioned consent, verifiable randomisation and an audit trail."""
