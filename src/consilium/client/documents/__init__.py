"""Off-chain documents that accompany records: accountings, share links and notices."""
