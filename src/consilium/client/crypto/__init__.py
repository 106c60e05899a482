"""Record encryption: envelopes, compartment keys, key shares and threshold decryption."""
