"""Operations that read charts, account for disclosures and link accounts."""
