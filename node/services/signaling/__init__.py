"""WebRTC signaling channels, through which the two participants of a state object set up a direct connection."""
