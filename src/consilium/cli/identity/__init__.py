"""Commands for wallets, credentials, staff and teams."""
