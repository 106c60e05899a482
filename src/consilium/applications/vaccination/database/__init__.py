"""The institution's doses, signing keys and issued health cards."""
