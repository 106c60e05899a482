"""The contracts for identities, keys, sessions, teams, credentials and patients' representatives."""
