"""The audit feed: an AuditEvent for each request to the endpoint, sent to a SIEM by syslog over TLS."""
