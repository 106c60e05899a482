"""Access control contracts: consents, treatment relationships, mandates, emergencies, decisions and the access log."""
