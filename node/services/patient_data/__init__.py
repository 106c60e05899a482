"""The disclosure log, and the answers to patients who ask what the applications store about them."""
