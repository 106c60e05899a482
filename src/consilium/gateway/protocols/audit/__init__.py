"""Record an AuditEvent for each request, send it to a SIEM by syslog, and store it for the privacy officers."""
