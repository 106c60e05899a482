"""Acts of people at home: what they signed with a key of its own, and this institution's node hands in for them."""
