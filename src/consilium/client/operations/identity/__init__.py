"""Operations on identities: keys, staff, teams, patient discovery, co-signatures and relayed operations."""
