"""What an institution calls those who work for it, and to whom it says so. No name reaches the chain."""
