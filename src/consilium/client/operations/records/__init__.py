"""Operations that write, correct and erase records."""
