"""Operations on the network itself: governance, upgrades, credentials, documents and event history."""
