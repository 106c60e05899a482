"""An AuditEvent for each request to the endpoint, sent to a SIEM by syslog and kept for the privacy officers."""
