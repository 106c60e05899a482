"""Record custody: storing envelopes and key shares, releasing and erasing them, and attesting to both."""
