"""Records as encrypted envelopes: keys, shares of keys, what opens an envelope."""
