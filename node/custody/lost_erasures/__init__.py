"""Keep a receipt of each erasure, and enforce and restore the erasures whose blocks a quorum recovery has lost."""
