"""Operations that authorise reading: consents, representation, treatment, mandates and emergencies."""
